package worker

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// expire leaves jobs as a crash does, each with that many deliveries, and makes the queue's check due.
func (s *fakeSet) expire(name string, jobs ...*fakeJob) {
	s.change(func() {
		s.queueLocked(name).expired = jobs
		s.due[name] = time.Now()
	})
	signal(s.woken)
}

func TestLastTriesOfManyQueuesFollowEachOtherAtOnce(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.handle = takes(time.Millisecond)
		s.run(Options{Parallel: 32}, 0)
		for _, name := range names("q", 100) {
			s.expire(name, &fakeJob{deliveries: 3})
		}

		time.Sleep(second / 2)
		require.Equal(t, [2]int{100, 1}, [2]int{s.runs("q"), with(s, func() int { return s.peak })})

		time.Sleep(4 * time.Second)
		takes := s.count("take")
		time.Sleep(time.Second)
		require.Equal(t, takes, s.count("take"), "an empty queue gets no turn")
	})
}

func TestAHungLastTryHoldsBackOnlyExpiredJobs(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.run(Options{Parallel: 32}, 0)
		s.expire("hung", &fakeJob{deliveries: 3})
		time.Sleep(moment)

		s.change(func() { s.queueLocked("other/retry").parked = []*fakeJob{{deliveries: 1}} })
		s.add(1, "other/retry")
		s.expire("held/last", &fakeJob{deliveries: 3})
		s.expire("held/suspect", &fakeJob{deliveries: 1})
		time.Sleep(moment)
		require.Equal(t, 2, s.runs("other/"))

		time.Sleep(2*time.Minute - second)
		require.Zero(t, s.runs("held/"))
		require.Less(t, s.count("take held/last"), 2*120, "only its checks give it a turn")
		time.Sleep(2 * second)
		require.Equal(t, 2, s.runs("held/"))
	})
}

// The job that causes the crashes can have more tries than a healthy one.
func TestALastTryWaitsForTheSuspectsThatRun(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.handle = takes(10 * second)
		s.run(Options{Parallel: 32, Tries: 20}, 0)
		for _, name := range names("suspect", 4) {
			s.expire(name, &fakeJob{deliveries: 2})
		}
		time.Sleep(moment)
		require.Equal(t, 4, s.runs("suspect"), "suspects run together")

		s.expire("healthy", &fakeJob{deliveries: 2, terms: Terms{Tries: 2}})
		time.Sleep(9 * second)
		require.Zero(t, s.runs("healthy"))
		time.Sleep(second + moment)
		require.Equal(t, 1, s.runs("healthy"))
	})
}

func TestAJobHasOneTryBeyondItsOwn(t *testing.T) {
	for _, test := range []struct{ tries, deliveries, runs int }{{2, 2, 1}, {2, 3, 0}, {1, 1, 0}, {9, 5, 1}} {
		inSet(t, func(s *fakeSet) {
			s.handle = func(context.Context, *fakeJob) error { return RetryAfter(time.Hour, nil) }
			s.run(Options{Parallel: 4, Tries: 3}, 0)
			s.expire("a", &fakeJob{deliveries: test.deliveries, terms: Terms{Tries: test.tries}})
			time.Sleep(second)
			require.Equal(t, test.runs, s.runs("a"), test)
			require.Equal(t, test.deliveries >= test.tries, s.count("dead") == 1, test)
		})
	}
}

func TestTheJobOfACrashedWorkerRunsWhenItExpires(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.queueLocked("a").expires = time.Now().Add(10 * second)
		s.expire("a", &fakeJob{deliveries: 1})
		s.run(Options{Parallel: 4}, 0)
		time.Sleep(11*second + moment)
		require.Equal(t, 1, s.runs("a"))
	})
}

// A queue that waits for its turn gets no check.
func TestAnExpiredJobPassesABacklog(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.handle = takes(100 * trip)
		ran := s.recordRuns()
		s.add(100, "a")
		s.run(Options{Parallel: 1}, 0)
		time.Sleep(2 * second)
		s.expire("a", &fakeJob{id: -1, deliveries: 1})
		time.Sleep(rescanEvery + 3*100*trip)
		require.Contains(t, ran(), -1)
	})
}

func TestANewJobBesideASuspectHoldsBackNoLastTry(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.handle = func(ctx context.Context, j *fakeJob) error {
			return takes(map[Origin]time.Duration{Unread: time.Hour, Expired: second}[j.origin])(ctx, j)
		}
		s.store(1, "a")
		s.expire("a", &fakeJob{deliveries: 1})
		s.run(Options{Parallel: 8}, 0)
		time.Sleep(moment)
		s.expire("last", &fakeJob{deliveries: 3})
		time.Sleep(second + moment)
		require.Equal(t, [2]int{2, 1}, [2]int{s.runs("a"), s.runs("last")})
	})
}

// The server would take a running job for expired if its renewals have failed.
func TestATakeOfExpiredJobsNamesTheRunningOnes(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		var held []int
		s.onStep = func(step *Step, _ *Stepped, err error) error {
			if step.May != NoSuspicion {
				held = append(held, len(step.Held))
			}
			return err
		}
		s.add(2, "hung")
		s.run(Options{Parallel: 4}, 0)
		time.Sleep(2 * second)
		s.expire("hung", &fakeJob{deliveries: 1})
		time.Sleep(moment)
		require.Equal(t, []int{2}, with(s, func() []int { return held }))
	})
}
