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

var longRun = Run{Handled: true, Took: time.Second}

func TestACappedQueueGoesOnOnceMoreSlotsAreFreeThanItHolds(t *testing.T) {
	s := newTurns(t, Options{Parallel: 16})
	var other, large, small Queue[int]
	require.Equal(t, []int{8, 4, 2}, []int{s.fill(&other), s.fill(&large), s.fill(&small)})
	s.Join(&large)
	s.Join(&small)
	require.Nil(t, s.next())

	s.end(&other, 1, longRun)
	require.Same(t, &small, s.next())
	s.Begin(&small, 0, false, s.now)
	s.end(&other, 1, longRun)
	require.Nil(t, s.next())

	s.end(&other, 1, longRun)
	require.Same(t, &large, s.next())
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
	s.end(&late, s.fill(&late), Run{Handled: true, Took: time.Second, TimedOut: true})
	s.Join(&late)
	s.Join(&healthy)
	require.Same(t, &healthy, s.next())
}

func TestANewQueueGetsABatchWhileJobsAreShort(t *testing.T) {
	s := newTurns(t, usual)
	var first Queue[int]
	s.end(&first, s.fill(&first), Run{Handled: true, Took: instant})

	others := make([]Queue[int], 100)
	for i := range others {
		s.Join(&others[i])
	}
	require.Greater(t, s.next().Granted(), 1)
}
