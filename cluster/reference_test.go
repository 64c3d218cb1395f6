package cluster_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// Masters, Sentinel and Refresher each have a reference: their documented rules as sequential code,
// without goroutines, contexts or timers. This file has what the three share.

var (
	referenceFirst = flag.Uint64("reference.first", 1, "the first seed of the comparisons with a reference")
	referenceSeeds = flag.Uint64("reference.seeds", 0, "how many seeds each comparison runs; 0 = its default")
)

const ms = time.Millisecond

// forEachOrder calls play in a bubble, for each seed and each order of the configured addresses. All
// orders of one seed get the same random numbers. The race detector allows only raceSeeds.
func forEachOrder(t *testing.T, seeds, raceSeeds uint64, configured func(seed uint64) []string, play func(*comparison)) {
	if info, _ := debug.ReadBuildInfo(); slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		seeds = raceSeeds
	}
	if *referenceSeeds > 0 {
		seeds = *referenceSeeds
	}

	for i := range seeds {
		seed := *referenceFirst + i
		for _, addrs := range permutations(configured(seed)) {
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(time.Second) // for the queries that were given up
				play(&comparison{t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), addrs: addrs})
			})
		}
	}
}

func permutations(list []string) (all [][]string) {
	if len(list) == 1 {
		return [][]string{list}
	}
	for i, first := range list {
		for _, rest := range permutations(slices.Concat(list[:i], list[i+1:])) {
			all = append(all, append([]string{first}, rest...))
		}
	}
	return all
}

// comparison is one run of the real code beside its reference.
type comparison struct {
	t       *testing.T
	seed    uint64
	rng     *rand.Rand
	addrs   []string // the configured addresses
	history []any
}

func (c *comparison) oneIn(n int) bool { return c.rng.IntN(n) == 0 }

func oneOf[T any](c *comparison, choices ...T) T { return choices[c.rng.IntN(len(choices))] }

// fail ends the test, and prints the history.
func (c *comparison) fail(format string, args ...any) {
	c.t.Helper()
	var lines []string
	for _, event := range c.history {
		lines = append(lines, fmt.Sprintf("%+v", event))
	}

	c.t.Fatalf("-reference.first=%d -reference.seeds=1, in the order %v\n%s\n%s",
		c.seed, c.addrs, strings.Join(slices.Compact(lines), "\n"), fmt.Sprintf(format, args...))
}

func agree[T comparable](c *comparison, got, want T) {
	c.t.Helper()
	if got != want {
		c.fail("got  %+v\nwant %+v", got, want)
	}
	c.history = append(c.history, got)
}

// answer is what a server does when it is asked. The value of a failed answer must not matter.
type answer[T any] struct {
	addr  string
	value T
	err   error
	delay time.Duration
}

func (a answer[T]) ok() bool { return a.err == nil }

func (a answer[T]) String() string {
	return fmt.Sprintf("\n\t%s after %v: %+v, %v", a.addr, a.delay, a.value, a.err)
}

var (
	errRotating = errors.New("the password may be rotating")
	errSilent   = errors.New("silent")                                  // the reference has not heard the answer
	errStranger = fmt.Errorf("%w: foreign", cluster.ErrClusterNotReady) // the reference has rejected it

	wrongPassword = failedHandshake("server", pool.Permanent(errPassword))
	rotating      = failedHandshake("server", errRotating)
	unreachable   = &pool.DialError{Addr: "server", Phase: pool.PhaseConnect, Err: errRefused}
	denied        = pool.Permanent(errors.New("no permission for the query"))
)

// randomAnswer returns value, or with a chance of one in n a failure. No two servers have the same
// delay, and none ties with a time limit.
func randomAnswer[T any](c *comparison, addr string, value T, n int) answer[T] {
	a := answer[T]{addr: addr, value: value}
	a.delay = oneOf(c, 0, 0, 0, 0, 0, 0, 0, 50*ms, 50*ms, 120*ms, 250*ms, 330*ms, 610*ms, time.Hour)
	a.delay += time.Duration(addr[0]) * time.Microsecond
	if c.oneIn(n) {
		a.err = oneOf(c, errRefused, error(unreachable), wrongPassword, wrongPassword, rotating, denied, context.DeadlineExceeded)
	}
	return a
}

// servers plays the answers, and records the queries.
type servers[T any] struct {
	lock    sync.Mutex // guards the following fields
	answers map[string]answer[T]
	queries []query
}

type query struct {
	addr string
	at   time.Time
}

// set replaces the answers, and forgets the queries.
func (s *servers[T]) set(answers map[string]answer[T]) {
	s.lock.Lock()
	defer s.lock.Unlock()
	s.answers, s.queries = maps.Clone(answers), nil
}

// of returns the answers of the servers at addrs. A server without one refuses connections.
func (s *servers[T]) of(addrs ...string) (answers []answer[T]) {
	s.lock.Lock()
	defer s.lock.Unlock()

	for _, addr := range addrs {
		a, ok := s.answers[addr]
		if !ok {
			a = answer[T]{addr: addr, err: errRefused, delay: time.Duration(addr[0]) * time.Microsecond}
		}
		answers = append(answers, a)
	}
	return answers
}

func (s *servers[T]) ask(ctx context.Context, addr string) (T, error) {
	a := s.of(addr)[0]
	s.lock.Lock()
	s.queries = append(s.queries, query{addr, time.Now()})
	s.lock.Unlock()

	select {
	case <-time.After(a.delay):
		return a.value, a.err
	case <-ctx.Done():
		time.Sleep(time.Nanosecond) // so that the poll has ended
		return a.value, ctx.Err()
	}
}

// asked returns the sorted addresses of each group of concurrent queries, and the time of the first.
func (s *servers[T]) asked() (groups [][]string, began time.Time) {
	s.lock.Lock()
	defer s.lock.Unlock()

	for i, q := range s.queries {
		if i == 0 {
			began = q.at
		}
		if i == 0 || !q.at.Equal(s.queries[i-1].at) {
			groups = append(groups, nil)
		}
		last := &groups[len(groups)-1]
		*last = append(*last, q.addr)
		slices.Sort(*last)
	}
	return groups, began
}

// listener is the part of a reference that knows how long a poll waits for answers.
type listener struct {
	now       time.Time
	polled    bool // a poll has ended
	succeeded bool // a poll has succeeded
}

// hear returns the answers as they stand when the wait for them ends, and advances l.now to that time.
// The wait ends at the limit, or 100 ms after the answers are enough. In the first poll, it also ends
// 300 ms after a server has refused the login, unless another has answered.
func hear[T any](l *listener, answers []answer[T], limit time.Duration, enough func([]answer[T]) bool) []answer[T] {
	heardBy := func(d time.Duration) []answer[T] {
		heard := slices.Clone(answers)
		for i, a := range heard {
			if a.delay > d {
				heard[i] = answer[T]{addr: a.addr, err: errSilent}
			}
		}
		return heard
	}

	var last time.Duration
	for _, a := range answers {
		last = max(last, a.delay)
		if enough(heardBy(a.delay)) {
			limit = min(limit, a.delay+100*ms)
		}

		patience := a.delay + 300*ms
		if !l.polled && a.err == wrongPassword && !slices.ContainsFunc(heardBy(patience), answer[T].ok) {
			limit = min(limit, patience)
		}
	}

	l.now = l.now.Add(min(last, limit))
	return heardBy(limit)
}

// ended records the end of a poll.
func (l *listener) ended(f failure) {
	l.polled = true
	l.succeeded = l.succeeded || !f.failed
}

// period measures for how long a condition has held at every poll.
type period struct{ since time.Time }

func (p *period) lasts(holds bool, now time.Time, d time.Duration) bool {
	if !holds {
		p.since = time.Time{}
		return false
	}
	if p.since.IsZero() {
		p.since = now
	}
	return now.Sub(p.since) >= d
}

func (p *period) running() bool { return !p.since.IsZero() }

// failure is what a caller can find out about an error without its text.
type failure struct {
	failed, permanent, notReady, panicked    bool
	password, rotating, unreachable, timeout bool
}

func (f failure) String() string {
	names := []string{"failed", "permanent", "notReady", "panicked", "password", "rotating", "unreachable", "timeout"}
	var set []string
	for i, is := range []bool{f.failed, f.permanent, f.notReady, f.panicked, f.password, f.rotating, f.unreachable, f.timeout} {
		if is {
			set = append(set, names[i])
		}
	}
	return fmt.Sprint(set)
}

func failureOf(errs ...error) failure {
	err := errors.Join(errs...)
	_, panicked := errors.AsType[*panics.Error](err)
	return failure{
		failed:      err != nil,
		permanent:   pool.IsPermanent(err),
		notReady:    errors.Is(err, cluster.ErrClusterNotReady),
		panicked:    panicked,
		password:    errors.Is(err, errPassword),
		rotating:    errors.Is(err, errRotating),
		unreachable: errors.Is(err, errRefused),
		timeout:     errors.Is(err, context.DeadlineExceeded),
	}
}

var hookPanicked = failure{failed: true, panicked: true}

// unanswered returns the failure of a poll without a usable answer. It is permanent only if every error
// is. Otherwise a refused login shows only until the client's settings have worked once, and it hides
// the timeouts of other servers, which a caller would take for its own.
func unanswered[T any](l *listener, answers []answer[T]) failure {
	var all, transient []error
	for _, a := range answers {
		all = append(all, a.err)
		if !pool.IsPermanent(a.err) {
			transient = append(transient, a.err)
		}
	}
	if len(transient) == 0 {
		return failureOf(all...)
	}

	f := failureOf(transient...)
	if slices.Contains(all, wrongPassword) {
		f.password, f.timeout = !l.succeeded, false
	}
	return f
}

func count[T any](list []T, match func(T) bool) int { return len(filter(list, match)) }

func filter[T any](list []T, match func(T) bool) (matches []T) {
	for _, e := range list {
		if match(e) {
			matches = append(matches, e)
		}
	}
	return matches
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(e string) bool { return e != "" && slices.Contains(b, e) })
}

// best returns the elements of list with the highest score, in their order. Scores compare like words.
func best[T any](list []T, score func(T) []int) []T {
	var highest []int
	for _, e := range list {
		if slices.Compare(score(e), highest) > 0 {
			highest = score(e)
		}
	}
	return filter(list, func(e T) bool { return slices.Equal(score(e), highest) })
}

func oneIf(b bool) int {
	if b {
		return 1
	}
	return 0
}

// The servers announce each other with the port 9, which the option Map turns into 1.
func announce(addr string) string { return strings.Replace(addr, ":1", ":9", 1) }
func dialable(addr string) string { return strings.Replace(addr, ":9", ":1", 1) }

// hook records the calls of Moved or Changed, and panics on request.
type hook struct {
	lock   sync.Mutex // guards the following fields
	panics bool
	calls  string
}

func (h *hook) call(argument string) {
	h.lock.Lock()
	defer h.lock.Unlock()

	h.calls += argument
	if h.panics {
		panic("boom")
	}
}

// reset returns the arguments of the calls so far, and sets whether later ones panic.
func (h *hook) reset(panics bool) (calls string) {
	h.lock.Lock()
	defer h.lock.Unlock()

	calls, h.calls = h.calls, ""
	h.panics = panics
	return calls
}

// outcome is the result of one call of Find or Wait.
type outcome struct {
	Found   string
	Failure failure
	Hook    string // the arguments of Moved or Changed
	Took    time.Duration
}
