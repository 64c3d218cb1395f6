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

	mu          sync.Mutex
	queues      map[string]*fakeQueue
	due         map[string]time.Time // the zero time for an announced queue
	engines     map[string]*fdengine.Engine
	frozen      map[string]bool  // the shards that answer nothing, with "set" for that of the set
	faults      map[string]error // by the name of a call, which may be followed by a space and its queue
	rebuild     bool
	slowReplies time.Duration  // the further time that the reply to a read takes
	calls       map[string]int // by the same keys as faults
	started     []string       // the queue of each run
	running     map[string]int
	peak        int
	logs        []string
}

type fakeQueue struct {
	unread, waiting []*fakeJob // those that wait were released or parked
	pending         int
}

type fakeJob struct {
	*fakeStream
	id         int
	deliveries int
	parked     bool
	stolen     bool // a rival claims it first
	returns    time.Time
	due        time.Time
	malformed  error // in place of due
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
		s.queues[name] = new(fakeQueue)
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

func (s *fakeSet) Take(ctx context.Context, limit int, d time.Duration) (taken Taken, err error) {
	err = s.call(ctx, "take", "", func() {
		lease := time.Now().Add(d)
		taken = Taken{Lease: lease.String(), Queues: len(s.due)}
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

func (s *fakeSet) Check(ctx context.Context, name string, tidy bool) (found Found, err error) {
	err = s.call(ctx, "check", name, func() {
		q := s.queues[name]
		if tidy {
			s.calls["tidy"]++
		}
		if q == nil {
			found.Missing = tidy
			return
		}

		found.Unread = len(q.unread) > 0
		for _, j := range q.waiting {
			left := time.Until(j.returns)
			found.Expired = found.Expired || left <= 0 && !j.parked
			found.Parked = found.Parked || left <= 0 && j.parked
			found.Next = min(cmp.Or(found.Next, left), left)
		}
	})
	return found, err
}

func (s *fakeSet) Announce(ctx context.Context, queues ...string) error {
	err := s.call(ctx, map[bool]string{true: "wakeup", false: "announce"}[len(queues) == 0], "", func() {})
	if err == nil {
		s.announce(queues)
	}
	return err
}

func (s *fakeSet) Await(ctx context.Context) (woken bool, _ error) {
	if err := s.call(ctx, "await", "", func() {}); err != nil {
		return false, err
	}
	select {
	case <-s.woken:
		return true, nil
	case <-time.After(second):
	case <-ctx.Done():
	}
	return false, nil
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

func (s *fakeSet) Log(level slog.Level, msg string, _ ...any) {
	s.change(func() { s.logs = append(s.logs, level.String()+" "+msg) })
}

// Open is called under the worker's lock, so it leaves the count to Close.
func (s *fakeSet) Open(name string, slots *Member) Stream {
	return &fakeStream{fakeSet: s, name: name, slots: slots}
}

// fakeStream follows the rules of a polling consumer. It wakes two jobs at a time.
type fakeStream struct {
	*fakeSet
	name            string
	slots           *Member
	ahead           []*fakeJob
	rescan, drained bool
}

func (q *fakeStream) BeginTurn(rescan bool) { q.rescan, q.drained = q.rescan || rescan, false }

func (q *fakeStream) Reserve(ctx context.Context) (Job, error) {
	for len(q.ahead) == 0 {
		var err error
		switch _, backlog := q.slots.NextWake(); {
		case q.rescan && q.slots.Alone() == nil:
			err = q.call(ctx, "scan", q.name, q.claimLocked)
		case backlog:
			q.slots.WakeMore(ctx)
			q.rescan = true
		case q.drained:
			return nil, nil
		default:
			wanted := q.slots.Wanted()
			err = q.call(ctx, "read", q.name, func() { q.readLocked(wanted) })
			time.Sleep(with(q.fakeSet, func() time.Duration { return q.slowReplies }))
		}
		if err != nil {
			return nil, err
		}
	}

	if q.slots.AwaitFree(ctx) == 0 {
		return nil, fault{kind: Temporary}
	}
	j := *q.ahead[0]
	q.ahead = q.ahead[1:]
	j.fakeStream = q
	j.deliveries++
	return &j, nil
}

func (q *fakeStream) readLocked(wanted int) {
	queue := q.queues[q.name]
	n := min(wanted, len(queue.unread))
	q.ahead, queue.unread = queue.unread[:n:n], queue.unread[n:]
	queue.pending += n
	q.drained = n < wanted
}

func (q *fakeStream) claimLocked() {
	queue := q.queues[q.name]
	i := slices.IndexFunc(queue.waiting, func(j *fakeJob) bool { return !j.parked && !j.returns.After(time.Now()) })
	q.rescan = i >= 0 && q.slots.MayClaim(queue.waiting[i].deliveries+1)
	if !q.rescan {
		return
	}
	if j := queue.waiting[i]; !j.stolen {
		q.ahead = append(q.ahead, j)
		queue.pending++
	}
	queue.waiting = slices.Delete(queue.waiting, i, i+1)
}

func (q *fakeStream) Wake(ctx context.Context) (woken Woken, err error) {
	err = q.call(ctx, "wake", q.name, func() {
		room := 2
		for _, j := range q.queues[q.name].waiting {
			if j.parked && !j.returns.After(time.Now()) {
				woken = Woken{Any: true, More: room == 0 || woken.More}
				j.parked = room == 0
				room = max(room-1, 0)
			}
		}
	})
	return woken, err
}

func (q *fakeStream) Complete(ctx context.Context, jobs ...Job) error {
	return q.call(ctx, "complete", q.name, func() {
		for _, j := range jobs {
			q.queues[j.(*fakeJob).name].pending--
		}
	})
}

func (q *fakeStream) CheckParking(context.Context) error { return nil }

func (q *fakeStream) Close() error {
	q.change(func() {
		q.calls["close"]++
		queue := q.queues[q.name]
		queue.pending -= len(q.ahead)
		queue.waiting = append(queue.waiting, q.ahead...)
	})
	return nil
}

func (j *fakeJob) ID() string              { return fmt.Sprint(j.id) }
func (j *fakeJob) Entry() string           { return j.ID() }
func (j *fakeJob) Key() string             { return j.name + j.ID() }
func (j *fakeJob) Deliveries() int         { return j.deliveries }
func (j *fakeJob) Due() (time.Time, error) { return j.due, j.malformed }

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

func (j *fakeJob) setAside(ctx context.Context, verb string, delay time.Duration, spent int) error {
	return j.call(ctx, verb, j.name, func() {
		q := j.queues[j.name]
		q.pending--
		q.waiting = append(q.waiting, &fakeJob{id: j.id, due: j.due, deliveries: spent, parked: verb == "park", returns: time.Now().Add(delay)})
	})
}

func (j *fakeJob) ReleaseAfter(ctx context.Context, delay time.Duration) error {
	return j.setAside(ctx, "release", delay, j.deliveries)
}

func (j *fakeJob) Park(ctx context.Context, delay time.Duration, spent int) error {
	return j.setAside(ctx, "park", delay, spent)
}

func (j *fakeJob) HandBack(ctx context.Context) error {
	return j.setAside(ctx, "back", 0, j.deliveries-1)
}

func (j *fakeJob) ReleaseAs(ctx context.Context, deliveries int) error {
	return j.setAside(ctx, "exhaust", time.Minute, deliveries)
}

func (j *fakeJob) DeadLetter(ctx context.Context, _ string) error {
	return j.call(ctx, "dead", j.name, func() { j.queues[j.name].pending-- })
}

func (s *fakeSet) pending() (n int) {
	s.change(func() {
		for _, q := range s.queues {
			n += q.pending
		}
	})
	return n
}
