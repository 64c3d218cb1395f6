package worker

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/ctxtime"
)

// A worker for a set of queues has a Worker for each queue that has had jobs lately: a member. The members
// share one runner. set_find.go finds the queues with jobs, set_line.go divides the slots among them,
// set_turn.go fills those slots, and set_shards.go keeps a server that does not answer from holding them.

// Set is the server's list of queues. Package queueset has its protocol.
type Set interface {
	// Take leases, for d, up to limit announced queues and as many others that are due for a check.
	Take(ctx context.Context, limit int, d time.Duration) (Taken, error)
	// Check reports what a queue holds, and reserves nothing. With tidy it also removes the consumers that
	// hold no job, and sets Found.Missing.
	Check(ctx context.Context, queue string, tidy bool) (Found, error)
	// Schedule makes each queue that still has the lease due for a check after its delay. A negative delay
	// removes the name.
	Schedule(ctx context.Context, lease string, delays map[string]time.Duration) error
	// Announce makes queues due for a check, and wakes a worker even if there are none.
	Announce(ctx context.Context, queues ...string) error
	// Await waits for about a second, and reports whether an announcement has ended that.
	Await(ctx context.Context) (woken bool, _ error)

	// ClaimRebuild reports whether names may be missing from the set. The caller must then call Rebuild.
	ClaimRebuild(ctx context.Context) (bool, error)
	Rebuild(ctx context.Context) error

	// Open returns a consumer under a new name, which calls slots as a Queue does. It does no I/O.
	Open(queue string, slots *Member) Stream
	// Shard identifies the server that has a queue. It does no I/O.
	Shard(queue string) *fdengine.Engine

	Classify(err error) Failure
	Log(level slog.Level, msg string, args ...any)
}

// Stream is a Queue whose Reserve does not wait for jobs. That returns nil if there is none.
type Stream interface {
	Queue
	// BeginTurn precedes the Reserves of a turn. They look for expired jobs only with rescan.
	BeginTurn(rescan bool)
}

// Taken is the result of Set.Take.
type Taken struct {
	Announced, Due []string
	Lease          string
	Queues         int // in the whole set
}

// Found is the result of Set.Check. The zero value is a queue without jobs.
type Found struct {
	Unread  bool
	Expired bool          // a pending job may have expired
	Parked  bool          // a parked job is due
	Next    time.Duration // if positive, the time until one of those two holds
	Missing bool          // the queue has no stream
}

func (f Found) hasJobs() bool { return f.Unread || f.Expired || f.Parked }

const (
	// keepMember is how long a member outlasts its last turn. It costs no command meanwhile.
	keepMember = 30 * time.Second
	// readWait is how long a stop waits for the reads that are under way, whose jobs it then hands back.
	readWait = 500 * time.Millisecond
)

// setWorker is the state of one RunSet.
type setWorker struct {
	*runner
	set      Set
	perQueue int // 0 = the default rule; see allowanceLocked

	reading   context.Context // done readWait after the stop
	finding   sync.WaitGroup  // the goroutines that can line a queue up
	turns     sync.WaitGroup
	nextTurn  chan *Member  // to a goroutine that has finished its turn
	freed     chan struct{} // capacity 1; a slot has become free
	unsettled chan struct{} // capacity 1; mu.unsettled has a name
	logged    logLimit

	mu struct {
		sync.Mutex
		slotCounts
		roomToRun sync.Cond // see Member.occupy

		members map[string]*Member
		line    []*Member // those that wait for a turn, in order
		capped  []*Member // those that were first in line while they had their share
		yielded []*Member // those whose redeliveries a last try has held back; see resumeYieldedLocked
		queues  int       // the size of the set, at the last Take
		sole    *Member   // the member that holds all slots, or nil; see soleWait

		shards  map[*fdengine.Engine]*shard
		stalled []*shard

		checking  map[string]bool // the queues whose check is unanswered
		unsettled map[string]bool // the queues that this worker has yet to announce
		takenAt   time.Time       // when a Take was last answered
		resting   bool            // find waits for a free slot, and so sends none
	}
}

// RunSet is Run for a set of queues. Only an error of the set itself is permanent.
func RunSet(ctx context.Context, set Set, o Options, perQueue int) error {
	s := newSetWorker(set, o, perQueue)
	defer s.begin(ctx)()
	reading, cancel := ctxtime.Outlive(s.reserving, readWait, ErrStopped)
	defer cancel()
	s.reading = reading

	s.finding.Go(s.watch)
	s.finding.Go(s.tendMembers)
	s.finding.Go(s.announceUnsettled)
	s.find()
	s.finding.Wait()

	// No turn begins after this, because assignLocked sees the stop.
	s.mu.Lock()
	members := slices.Collect(maps.Values(s.mu.members))
	s.mu.Unlock()
	s.mu.roomToRun.Broadcast()
	s.turns.Wait()
	close(s.nextTurn)
	close(s.next)
	close(s.dispatched)

	s.closeMembers(members)
	s.running.Wait()
	s.handOver(members)
	return s.err
}

func newSetWorker(set Set, o Options, perQueue int) *setWorker {
	s := &setWorker{
		runner: newRunner(o), set: set, perQueue: perQueue,
		nextTurn: make(chan *Member), freed: make(chan struct{}, 1), unsettled: make(chan struct{}, 1),
	}
	s.mu.roomToRun.L = &s.mu
	s.mu.members = map[string]*Member{}
	s.mu.shards = map[*fdengine.Engine]*shard{}
	s.mu.checking = map[string]bool{}
	s.mu.unsettled = map[string]bool{}
	return s
}

// signal fills a channel of capacity 1.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// warn logs at most a line a second, since thousands of queues can share a fault. It logs nothing in a stop.
func (s *setWorker) warn(err error, msg string, args ...any) {
	if s.reserving.Err() != nil || !s.logged.allow(time.Second) {
		return
	}

	level := slog.LevelWarn
	if s.set.Classify(err) == Permanent {
		level = slog.LevelError
	}
	s.set.Log(level, msg, append(args, "reason", err)...)
}

// unreachableAfter is how long the worker may get no answer to a Take before it checks its members by itself.
const unreachableAfter = 3 * time.Second

// maxClosed limits the commands with which a worker leaves its unused queues, each second. An idle consumer holds
// nothing but its name, which a routine check removes too.
const maxClosed = 8

// tendMembers closes the unused members, until the worker stops. While the set is unreachable, as on a dead
// shard, it checks them instead, so that the queues of the other shards go on.
func (s *setWorker) tendMembers() {
	for ctxtime.Sleep(s.reserving, time.Second) {
		s.mu.Lock()
		var names []string
		var unused []*Member
		if !s.mu.resting && time.Since(s.mu.takenAt) > unreachableAfter {
			names = slices.Collect(maps.Keys(s.mu.members))
		} else {
			unused = s.removeUnusedLocked()
		}
		s.mu.Unlock()

		for some := range slices.Chunk(names, maxTaken) {
			s.checkAll(Taken{Due: some})
		}
		s.closeMembers(unused[:min(len(unused), maxClosed)])
	}
}

func (s *setWorker) removeUnusedLocked() (unused []*Member) {
	cutoff := time.Now().Add(-keepMember)
	for name, m := range s.mu.members {
		if m.state == idle && m.counts == (slotCounts{}) && m.lastTurn.Before(cutoff) {
			unused = append(unused, m)
			delete(s.mu.members, name)
		}
	}
	return unused
}

// closeMembers closes the members' consumers. It skips those whose time has run out in a stop.
func (s *setWorker) closeMembers(members []*Member) {
	for some := range slices.Chunk(members, maxTaken) {
		if s.storing.Err() != nil {
			return
		}

		var closing sync.WaitGroup
		for _, m := range some {
			closing.Go(m.closeQueue)
		}
		closing.Wait()
	}
}

// announceEvery is the least time between two announcements of a worker.
const announceEvery = 50 * time.Millisecond

// announceUnsettled announces the queues that need further workers, or in which jobs were released or parked,
// until the worker stops. The check that follows finds when those jobs return.
func (s *setWorker) announceUnsettled() {
	for {
		select {
		case <-s.unsettled:
		case <-s.reserving.Done():
			return
		}

		names, pause := s.takeUnsettled(), announceEvery
		if err := s.set.Announce(s.reserving, names...); err != nil {
			s.noteUnsettled(names...)
			pause = reservePause
		}
		ctxtime.Sleep(s.reserving, pause)
	}
}

func (s *setWorker) noteUnsettled(names ...string) {
	s.mu.Lock()
	for _, name := range names {
		s.mu.unsettled[name] = true
	}
	s.mu.Unlock()
	signal(s.unsettled)
}

func (s *setWorker) takeUnsettled() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	names := slices.Collect(maps.Keys(s.mu.unsettled))
	clear(s.mu.unsettled)
	return names
}

// handOver announces the queues in which a stopped worker has left jobs. If that fails, a routine check finds them.
func (s *setWorker) handOver(members []*Member) {
	for _, m := range members {
		if m.state != idle {
			s.noteUnsettled(m.name)
		}
	}

	if names := s.takeUnsettled(); len(names) > 0 {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(s.storing), checkWait)
		defer cancel()
		_ = s.set.Announce(ctx, names...)
	}
}
