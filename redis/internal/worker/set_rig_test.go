package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/ctxtime"
)

// trip is the round trip of a fakeSet.
const trip = time.Millisecond

// fakeSet is a Set and its server, on the clock of a bubble. A queue's shard is its name up to a slash.
type fakeSet struct {
	t      *testing.T
	handle func(ctx context.Context, j *fakeJob) error
	woken  chan struct{}
	// onStep may be nil. It sees each step after its effect, under the lock, and can change the reply.
	onStep func(step *Step, stepped *Stepped, err error) error

	mu          sync.Mutex
	queues      map[string]*fakeQueue
	due         map[string]time.Time // the zero time for an announced queue
	engines     map[string]*fdengine.Engine
	frozen      map[string]bool  // the shards that answer nothing, with "set" for that of the set
	faults      map[string]error // by the name of a call, which may be followed by a space and its queue
	rebuild     bool
	slowReplies time.Duration // the further time that the reply to a take takes
	lostReplies int           // the number of further takes that lose their reply
	perStep     int           // the most outcomes that a step stores, or 0
	tries       int
	calls       map[string]int // by the same keys as faults
	started     []string       // the queue of each run
	running     map[string]int
	peak        int
	logs        []string
	logged      string // the arguments of the last line
}

type fakeQueue struct {
	unread, parked, expired []*fakeJob
	pending                 map[*fakeJob]bool
	running                 int           // its limit, or 0
	interval                time.Duration // between two starts
	started                 time.Time
	expires                 time.Time // until then, the jobs of expired count as running
}

type fakeJob struct {
	*fakeMember
	id         int
	deliveries int
	origin     Origin
	returns    time.Time
	terms      Terms
}

// inSet runs test in a bubble.
func inSet(t *testing.T, test func(s *fakeSet)) {
	synctest.Test(t, func(t *testing.T) {
		test(&fakeSet{
			t: t, woken: make(chan struct{}, 1), handle: takes(0),
			queues: map[string]*fakeQueue{}, due: map[string]time.Time{}, engines: map[string]*fdengine.Engine{},
			frozen: map[string]bool{}, faults: map[string]error{}, calls: map[string]int{}, running: map[string]int{},
		})
	})
}

// takes returns a handler that needs d, and hangs in the queues whose names contain "hung".
func takes(d time.Duration) func(context.Context, *fakeJob) error {
	return func(ctx context.Context, j *fakeJob) error {
		if strings.Contains(j.name, "hung") {
			<-ctx.Done()
		}
		ctxtime.Sleep(ctx, d)
		return ctx.Err()
	}
}

// run runs a worker until stop is called, which returns its error, or the test ends.
func (s *fakeSet) run(o Options, perQueue int) (stop func() error) {
	o.Tries, o.TTR = cmp.Or(o.Tries, 3), cmp.Or(o.TTR, time.Minute)
	o.Grace, o.StopTimeout = second, cmp.Or(o.StopTimeout, trip)
	s.change(func() { s.tries = o.Tries })
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- RunSet(ctx, s, o, perQueue) }()

	stop = sync.OnceValue(func() error { cancel(); return <-ended })
	s.t.Cleanup(func() { _ = stop() })
	return stop
}

// with runs f under the lock.
func with[T any](s *fakeSet, f func() T) T {
	s.mu.Lock()
	defer s.mu.Unlock()
	return f()
}

func (s *fakeSet) change(f func()) { with(s, func() bool { f(); return true }) }

// store adds jobs without telling the set.
func (s *fakeSet) store(jobs int, names ...string) {
	s.change(func() {
		for _, name := range names {
			q := s.queueLocked(name)
			for i := range jobs {
				q.unread = append(q.unread, &fakeJob{id: i})
			}
		}
	})
}

func (s *fakeSet) add(jobs int, names ...string) {
	s.store(jobs, names...)
	s.announce(names)
}

func (s *fakeSet) announce(names []string) {
	s.change(func() {
		for _, name := range names {
			s.due[name] = time.Time{}
		}
	})
	signal(s.woken)
}

func (s *fakeSet) queueLocked(name string) *fakeQueue {
	if s.queues[name] == nil {
		s.queues[name] = &fakeQueue{pending: map[*fakeJob]bool{}}
	}
	return s.queues[name]
}

func (s *fakeSet) freeze(shard string, on bool) { s.change(func() { s.frozen[shard] = on }) }
func (s *fakeSet) fail(call string, err error)  { s.change(func() { s.faults[call] = err }) }
func (s *fakeSet) count(call string) int        { return with(s, func() int { return s.calls[call] }) }
func (s *fakeSet) holds(name string) int        { return with(s, func() int { return s.running[name] }) }

// runs returns the number of runs in the queues that begin with prefix.
func (s *fakeSet) runs(prefix string) (n int) {
	s.change(func() {
		for _, name := range s.started {
			if strings.HasPrefix(name, prefix) {
				n++
			}
		}
	})
	return n
}

func names(prefix string, n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprint(prefix, i))
	}
	return all
}

func shardOf(name string) string {
	shard, _, _ := strings.Cut(name, "/")
	return map[bool]string{true: "only", false: shard}[shard == name]
}

// call is one round trip for a queue, or for the set if name is empty. f is its effect.
func (s *fakeSet) call(ctx context.Context, verb, name string, f func()) error {
	shard := map[bool]string{true: "set", false: shardOf(name)}[name == ""]
	err := with(s, func() error {
		s.calls[verb]++
		s.calls[verb+" "+name]++
		return cmp.Or(s.faults[verb], s.faults[verb+" "+name])
	})

	for pause := trip; ctxtime.Sleep(ctx, pause); pause = 10 * trip {
		if with(s, func() bool { return s.frozen[shard] }) {
			continue
		}
		if err == nil {
			s.change(f)
		}
		return err
	}
	return fault{kind: Temporary}
}

func (s *fakeSet) Lease(ctx context.Context, limit int, d time.Duration) (taken Leased, err error) {
	err = s.call(ctx, "lease", "", func() {
		lease := time.Now().Add(d)
		taken = Leased{Lease: lease.String(), Queues: len(s.due)}
		byTime := func(a, b string) int { return cmp.Or(s.due[a].Compare(s.due[b]), cmp.Compare(a, b)) }
		for _, name := range slices.SortedFunc(maps.Keys(s.due), byTime) {
			list := map[bool]*[]string{true: &taken.Announced, false: &taken.Due}[s.due[name].IsZero()]
			if len(*list) < limit && !s.due[name].After(time.Now()) {
				*list = append(*list, name)
				s.due[name] = lease
			}
		}
	})
	return taken, err
}

func (s *fakeSet) Schedule(ctx context.Context, lease string, delays map[string]time.Duration) error {
	return s.call(ctx, "schedule", "", func() {
		for name, delay := range delays {
			if s.due[name].String() != lease {
				continue
			}
			s.due[name] = time.Now().Add(delay)
			if delay < 0 {
				delete(s.due, name)
			}
		}
	})
}

func (s *fakeSet) Check(ctx context.Context, name string, tidy bool) (left Left, err error) {
	err = s.call(ctx, "check", name, func() {
		if tidy {
			s.calls["tidy"]++
		}
		if q := s.queues[name]; q != nil {
			left = q.left(s.tries)
		} else {
			left.Missing = tidy
		}
	})
	return left, err
}

func (q *fakeQueue) hasRoom() bool { return q.running == 0 || len(q.pending) < q.running }

func (q *fakeQueue) left(tries int) Left {
	left := Left{Limited: q.running > 0}
	left.Expiry = max(time.Until(q.expires), 0)
	for _, j := range q.expired {
		if left.Expiry == 0 {
			left.Expired = min(cmp.Or(left.Expired, LastTry), j.suspicion(tries))
		}
	}
	if !q.hasRoom() {
		return left
	}

	ready := len(q.unread) > 0
	for _, j := range q.parked {
		wait := time.Until(j.returns)
		ready = ready || wait <= 0
		left.Wait = min(cmp.Or(left.Wait, wait), wait)
	}
	if ready {
		left.Wait = max(time.Until(q.started.Add(q.interval)), 0)
		left.Paced = left.Wait > 0
		left.Ready = !left.Paced
	}
	return left
}

func (j *fakeJob) suspicion(tries int) Suspicion {
	if isLastTry(j.deliveries+1, cmp.Or(j.terms.Tries, tries)) {
		return LastTry
	}
	return Suspect
}

func (s *fakeSet) Announce(ctx context.Context, queues ...string) error {
	err := s.call(ctx, "announce", "", func() {})
	if err == nil {
		s.announce(queues)
	}
	return err
}

func (s *fakeSet) Recheck(ctx context.Context, queues ...string) error {
	return s.call(ctx, "recheck", "", func() {
		for _, name := range queues {
			if due, listed := s.due[name]; !listed || !due.IsZero() {
				s.due[name] = time.Unix(1, 0)
			}
		}
	})
}

func (s *fakeSet) Await(ctx context.Context) error {
	if err := s.call(ctx, "await", "", func() {}); err != nil {
		return err
	}
	select {
	case <-s.woken:
	case <-time.After(second):
	case <-ctx.Done():
	}
	return nil
}

func (s *fakeSet) ClaimRebuild(ctx context.Context) (due bool, err error) {
	err = s.call(ctx, "claim", "", func() { due, s.rebuild = s.rebuild, false })
	return due, err
}

// Rebuild takes ten seconds.
func (s *fakeSet) Rebuild(ctx context.Context) error {
	var all []string
	err := s.call(ctx, "rebuild", "", func() { all = slices.Collect(maps.Keys(s.queues)) })
	if err == nil && ctxtime.Sleep(ctx, 10*second) {
		s.announce(all)
	}
	return err
}

func (s *fakeSet) Shard(name string) *fdengine.Engine {
	return with(s, func() *fdengine.Engine {
		s.engines[shardOf(name)] = cmp.Or(s.engines[shardOf(name)], new(fdengine.Engine))
		return s.engines[shardOf(name)]
	})
}

func (s *fakeSet) Classify(err error) Failure {
	f, ok := errors.AsType[fault](err)
	assert.True(s.t, ok, "%v", err)
	return f.kind
}

func (s *fakeSet) Log(level slog.Level, msg string, args ...any) {
	s.change(func() {
		s.logs = append(s.logs, level.String()+" "+msg)
		s.logged = fmt.Sprint(args...)
	})
}

func (s *fakeSet) Open(name string) SetQueue {
	s.change(func() { s.calls["open "+name]++ })
	return &fakeMember{fakeSet: s, name: name}
}

type fakeMember struct {
	*fakeSet
	name string
}

// Step counts as "take" if it asks for jobs, and otherwise as "store". A fault of "outcome" fails only its outcomes.
func (m *fakeMember) Step(ctx context.Context, step *Step) (stepped Stepped, err error) {
	verb := map[bool]string{true: "take", false: "store"}[step.Want > 0]
	lost := false
	err = m.call(ctx, verb, m.name, func() {
		q := m.queues[m.name]
		if q == nil {
			stepped.Missing = step.TidyIfEmpty
			return
		}

		for _, o := range step.Outcomes[:min(len(step.Outcomes), cmp.Or(m.perStep, len(step.Outcomes)))] {
			stepped.Results = append(stepped.Results, m.storeLocked(q, o))
		}
		for j := range q.pending {
			if j.fakeMember == m && !step.DoubtSince.IsZero() && !slices.Contains(step.Held, SetJob(j)) {
				q.park(j, 0, j.deliveries-1)
			}
		}
		stepped.Jobs = m.takeLocked(q, step)
		stepped.Left = q.left(m.tries)
		lost = len(stepped.Jobs) > 0 && m.lostReplies > 0
		if lost {
			m.lostReplies--
		}
	})

	if step.Want > 0 {
		time.Sleep(with(m.fakeSet, func() time.Duration { return m.slowReplies }))
	}
	if lost {
		stepped, err = Stepped{InDoubt: true}, fault{kind: Temporary}
	}
	if m.onStep != nil {
		m.change(func() { err = m.onStep(step, &stepped, err) })
	}
	return stepped, err
}

func (m *fakeMember) storeLocked(q *fakeQueue, o *Outcome) error {
	j := o.Job.(*fakeJob)
	if err := cmp.Or(m.faults["outcome"], m.faults["outcome "+m.name]); err != nil || !q.pending[j] {
		return err
	}

	switch o.Ending {
	case Retried:
		q.park(j, o.Delay, j.deliveries)
	case Postponed, HandedBack:
		q.park(j, o.Delay, j.deliveries-1)
	case GivenUp:
		m.calls["dead"]++
	}
	delete(q.pending, j)
	return nil
}

func (q *fakeQueue) park(j *fakeJob, delay time.Duration, spent int) {
	delete(q.pending, j)
	q.parked = append(q.parked, &fakeJob{id: j.id, terms: j.terms, deliveries: spent, returns: time.Now().Add(delay)})
}

func (m *fakeMember) takeLocked(q *fakeQueue, step *Step) (jobs []SetJob) {
	take := func(list *[]*fakeJob, origin Origin, fits func(*fakeJob) bool) {
		for len(jobs) < step.Want && q.hasRoom() && !time.Now().Before(q.started.Add(q.interval)) {
			i := slices.IndexFunc(*list, fits)
			if i < 0 {
				return
			}

			j := (*list)[i]
			if i == 0 {
				*list = (*list)[1:]
			} else {
				*list = slices.Delete(*list, i, i+1)
			}
			j.fakeMember, j.origin = m, origin
			j.deliveries++
			q.pending[j] = true
			q.started = time.Now()
			jobs = append(jobs, j)
		}
	}
	unread := func() { take(&q.unread, Unread, func(*fakeJob) bool { return true }) }

	take(&q.expired, Expired, func(j *fakeJob) bool {
		return j.suspicion(m.tries) == step.May && (step.May != LastTry || len(jobs) == 0)
	})
	if step.First == Unread {
		unread()
	}
	take(&q.parked, Parked, func(j *fakeJob) bool { return !j.returns.After(time.Now()) })
	unread()
	return jobs
}

func (j *fakeJob) ID() string      { return fmt.Sprint(j.id) }
func (j *fakeJob) Entry() string   { return j.ID() }
func (j *fakeJob) Key() string     { return j.name + j.ID() }
func (j *fakeJob) Deliveries() int { return j.deliveries }
func (j *fakeJob) Origin() Origin  { return j.origin }
func (j *fakeJob) Terms() Terms    { return j.terms }

func (j *fakeJob) Handle(ctx context.Context) error {
	j.change(func() {
		j.started = append(j.started, j.name)
		j.running[j.name]++
		j.running[""]++
		j.peak = max(j.peak, j.running[""])
	})
	defer j.change(func() {
		j.running[j.name]--
		j.running[""]--
	})
	return j.handle(ctx, j)
}

func (j *fakeJob) Touch(ctx context.Context) error { return j.call(ctx, "touch", j.name, func() {}) }

func (s *fakeSet) pending() (n int) {
	s.change(func() {
		for _, q := range s.queues {
			n += len(q.pending)
		}
	})
	return n
}

// recordRuns makes the handler note the id of each job that it runs, and returns a function that reads them.
func (s *fakeSet) recordRuns() (ids func() []int) {
	var ran []int
	handle := s.handle
	s.handle = func(ctx context.Context, j *fakeJob) error {
		s.change(func() { ran = append(ran, j.id) })
		return handle(ctx, j)
	}
	return func() []int { return with(s, func() []int { return slices.Clone(ran) }) }
}

// recordOutcomes returns a function that reads the outcomes of all steps so far.
func (s *fakeSet) recordOutcomes() (outcomes func() []Outcome) {
	var sent []Outcome
	s.onStep = func(step *Step, _ *Stepped, err error) error {
		for _, o := range step.Outcomes {
			sent = append(sent, *o)
		}
		return err
	}
	return func() []Outcome { return with(s, func() []Outcome { return slices.Clone(sent) }) }
}

func (s *fakeSet) lines() []string { return with(s, func() []string { return slices.Clone(s.logs) }) }
