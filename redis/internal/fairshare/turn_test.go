package fairshare

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// turns drives a Scheduler by single calls.
type turns struct {
	*testing.T
	Scheduler[int]
	now time.Time
}

func newTurns(t *testing.T, o Options) *turns {
	return &turns{T: t, Scheduler: Scheduler[int]{Options: o}, now: time.Unix(1, 0)}
}

func (s *turns) next() *Queue[int] {
	q, _ := s.Next(s.now)
	return q
}

// fill gives a queue with a backlog one turn, and returns the number of jobs that it starts.
func (s *turns) fill(q *Queue[int]) int {
	s.Helper()
	s.Join(q)
	require.Same(s, q, s.next())
	started, _ := s.Begin(q, q.Granted(), true, s.now)
	return started
}

// end ends that many jobs, and stores their outcomes.
func (s *turns) end(q *Queue[int], jobs int, r Run) {
	for range jobs {
		s.End(q, r)
	}
	s.Stored(q, jobs, false)
}

// runOne gives a queue a turn in which it finds one job, which ends with r.
func (s *turns) runOne(q *Queue[int], r Run) {
	s.Helper()
	s.Join(q)
	require.Same(s, q, s.next())
	_, r.Charged = s.Begin(q, 1, false, s.now)
	s.end(q, 1, r)
}

// crowd fills the line, so that a turn gets only its batch.
func (s *turns) crowd() {
	for range 100 {
		s.Join(&Queue[int]{used: forever})
	}
}

var (
	shortRun = Run{Handled: true, Took: instant}
	longRun  = Run{Handled: true, Took: time.Second}
	lateRun  = Run{Handled: true, Took: time.Second, TimedOut: true}
)

func TestACappedQueueGoesOnOnceMoreSlotsAreFreeThanItHolds(t *testing.T) {
	var other, large, small Queue[int]
	for _, order := range [][]*Queue[int]{{&small, &large}, {&large, &small}} {
		s := newTurns(t, Options{Parallel: 16})
		other = Queue[int]{}
		large, small = Queue[int]{}, Queue[int]{}
		require.Equal(t, []int{8, 4, 2}, []int{s.fill(&other), s.fill(&large), s.fill(&small)})
		for _, q := range order {
			s.Join(q)
			require.Nil(t, s.next())
		}

		s.end(&other, 1, longRun)
		require.Same(t, &small, s.next())
		s.Begin(&small, 0, false, s.now)
		s.end(&other, 1, longRun)
		require.Nil(t, s.next())

		s.end(&other, 1, longRun)
		require.Same(t, &large, s.next())

		s.Begin(&large, 1, true, s.now)
		s.Join(&large)
		require.Nil(t, s.next())
		s.end(&other, 2, longRun)
		require.Same(t, &large, s.next(), "after it was capped again")
	}
}

func TestAQueueGoesOnOnceItsStuckOutcomesAreStored(t *testing.T) {
	for _, waits := range []bool{true, false} {
		s := newTurns(t, Options{Parallel: 4, PerQueue: 1})
		var other, q Queue[int]
		s.fill(&other)
		s.fill(&q)
		s.End(&q, longRun)
		s.Stored(&q, 0, true)
		if waits {
			s.Join(&q)
		}
		require.Nil(t, s.next())

		s.Stored(&q, 1, false)
		require.Equal(t, waits, s.next() == &q)
		require.Zero(t, s.Waiting())
	}
}

func TestARunningJobCountsForTheTimeOfTheLastOne(t *testing.T) {
	s := newTurns(t, usual)
	var first, second Queue[int]
	s.runOne(&first, longRun)
	s.runOne(&second, longRun)
	s.Join(&first)
	s.Begin(s.next(), 1, true, s.now)

	s.Join(&first)
	s.Join(&second)
	require.Same(t, &second, s.next())
}

func TestAQueueThatHasLeftGetsNoTurn(t *testing.T) {
	s := newTurns(t, usual)
	var q Queue[int]
	s.Join(&q)
	s.Leave(&q)
	require.Nil(t, s.next())
	require.True(t, q.Idle())
}

func TestAQueueWithSlotsIsNotIdle(t *testing.T) {
	s := newTurns(t, usual)
	var q Queue[int]
	jobs := s.fill(&q)
	require.False(t, q.Idle())
	s.end(&q, jobs, longRun)
	require.True(t, q.Idle())
}

func TestARevokedTurnStartsOnlyWhatStillFits(t *testing.T) {
	s := newTurns(t, Options{Parallel: 4, PerQueue: 4})
	var silent, other Queue[int]
	s.Join(&silent)
	require.Equal(t, 4, s.next().Granted())
	s.Revoke(&silent)
	require.Equal(t, 4, s.fill(&other))

	s.end(&other, 1, longRun)
	started, _ := s.Begin(&silent, 4, true, s.now)
	require.Equal(t, 1, started)

	s.end(&silent, 1, longRun)
	require.False(t, silent.Idle(), "the other three have yet to be handed back")
	s.Stored(&silent, 3, false)
	require.True(t, silent.Idle())
}

func TestWhenThereIsASpareSlot(t *testing.T) {
	for _, test := range []struct {
		name        string
		options     Options
		ended, free int
	}{
		{"no job has ended", Options{Parallel: 2}, 0, 1},
		{"a job has ended", Options{Parallel: 2}, 1, 1},
		{"one slot", Options{Parallel: 1}, 0, 0},
		{"PerQueue", Options{Parallel: 2, PerQueue: 2}, 0, 0},
	} {
		s := newTurns(t, test.options)
		s.Only = true
		var q Queue[int]
		require.Equal(t, test.options.Parallel, s.fill(&q), test.name)
		s.end(&q, test.ended, longRun)
		require.Equal(t, test.free, s.Free(s.now.Add(SoleWait)), test.name)
	}
}

func TestAQueueThatHasTimedOutPassesNoneThatHasUsedLess(t *testing.T) {
	s := newTurns(t, Options{Parallel: 1})
	var late, healthy Queue[int]
	s.end(&late, s.fill(&late), lateRun)
	s.Join(&late)
	s.Join(&healthy)
	require.Same(t, &healthy, s.next())
}

func TestAQueueThatHasTimedOutPassesOneThatHasUsedMore(t *testing.T) {
	s := newTurns(t, usual)
	var late, healthy Queue[int]
	s.runOne(&late, lateRun)
	s.runOne(&healthy, Run{Handled: true, Took: time.Minute})
	s.Join(&healthy)
	s.Join(&late)
	require.Same(t, &late, s.next())
}

func TestOnlyASingleTimeoutLetsAQueuePassThoseThatHang(t *testing.T) {
	for name, test := range map[string]struct {
		then   func(s *turns, stray *Queue[int])
		passes bool
	}{
		"nothing":          {func(*turns, *Queue[int]) {}, true},
		"a second timeout": {func(s *turns, q *Queue[int]) { s.runOne(q, lateRun) }, false},
		"a start":          {func(s *turns, q *Queue[int]) { s.Join(q); s.Begin(s.next(), 1, false, s.now) }, false},
		"an empty turn":    {func(s *turns, q *Queue[int]) { s.Join(q); s.Begin(s.next(), 0, false, s.now) }, true},
	} {
		s := newTurns(t, usual)
		var hung, stray Queue[int]
		s.runOne(&hung, lateRun)
		s.runOne(&hung, lateRun)
		s.runOne(&stray, Run{Handled: true, Took: time.Minute, TimedOut: true})
		test.then(s, &stray)

		s.Join(&hung)
		s.Join(&stray)
		require.Equal(t, test.passes, s.next() == &stray, name)
	}
}

// The turn after a single timeout is out of order, so it does not show how much time the others could have used.
func TestATurnAfterAStrayTimeoutSetsNoNewQueueBack(t *testing.T) {
	s := newTurns(t, usual)
	var hung, stray, healthy Queue[int]
	s.runOne(&hung, lateRun)
	s.runOne(&hung, lateRun)
	s.end(&stray, s.fill(&stray)-1, longRun)
	s.end(&stray, 1, lateRun)

	s.Join(&hung)
	s.Join(&stray)
	require.Same(t, &stray, s.next())
	s.Begin(&stray, 1, false, s.now)
	s.Join(&healthy)
	require.Same(t, &healthy, s.next())
}

func TestTheBatchOfAQueue(t *testing.T) {
	s := newTurns(t, usual)
	s.crowd()
	turn := func(q *Queue[int], jobs int, backlog bool, r Run) (granted int) {
		s.Join(q)
		require.Same(t, q, s.next())
		granted = q.Granted()
		s.Begin(q, jobs, backlog, s.now)
		s.end(q, jobs, r)
		return granted
	}
	fresh := func() *Queue[int] { return new(Queue[int]) }

	var slow, backlog Queue[int]
	turn(&slow, 1, true, Run{Handled: true, Took: ShortJob})
	require.Equal(t, 1, turn(&backlog, 1, true, shortRun), "it is taken to be like the last one")
	require.Equal(t, 2, turn(fresh(), 1, false, shortRun), "one slot was too few for the last one")
	require.Equal(t, 16, turn(&backlog, 16, true, shortRun))
	require.Equal(t, 1, turn(fresh(), 1, false, shortRun), "a known backlog says nothing about other queues")
	require.Equal(t, 1, turn(&slow, 1, true, longRun), "its own jobs are not short")
	require.Equal(t, 16, turn(&backlog, 16, true, shortRun), "its own jobs are short")
}

func TestANewQueueGetsABatchWhileJobsAreShort(t *testing.T) {
	s := newTurns(t, usual)
	var first Queue[int]
	s.end(&first, s.fill(&first), shortRun)

	others := make([]Queue[int], 100)
	for i := range others {
		s.Join(&others[i])
	}
	require.Greater(t, s.next().Granted(), 1)
}
