package worker

import (
	"context"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"
)

func TestLostJobsKeepNoSlots(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.fail("touch", fault{kind: Lost})
		s.add(20, "hung")
		s.run(Options{Parallel: 2, TTR: 3 * second}, 0)
		time.Sleep(time.Minute)
		require.Equal(t, 20, s.runs("hung"))
	})
}

func TestAHungJobKeepsNoOtherOfItsBatchInMemory(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		var ended []weak.Pointer[fakeJob]
		s.handle = func(ctx context.Context, j *fakeJob) error {
			if j.id == 0 {
				<-ctx.Done()
				return ctx.Err()
			}
			s.change(func() { ended = append(ended, weak.Make(j)) })
			return nil
		}
		s.add(4, "a")
		s.run(Options{Parallel: 4}, 0)
		time.Sleep(second)

		s.change(func() { s.queues["a"].unread = nil })
		runtime.GC()
		jobs := with(s, func() []weak.Pointer[fakeJob] { return ended })
		require.Len(t, jobs, 3)
		for i, job := range jobs {
			require.True(t, job.Value() == nil, "job %d", i)
		}
	})
}

func TestASnoozedJobOfASetWaitsUpToMaxPause(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.handle = func(context.Context, *fakeJob) error { return Snooze(time.Hour) }
		s.add(1, "a")
		s.run(Options{Parallel: 2, MaxPause: 10 * second}, 0)
		time.Sleep(25 * second)
		require.Equal(t, 3, s.runs("a"))
	})
}

func TestAnOutcomeThatIsNotStoredIsLogged(t *testing.T) {
	for kind, line := range map[Failure]string{
		Temporary: "WARN cannot store the outcome of a job yet",
		Permanent: "ERROR the outcome of a job was not stored",
	} {
		inSet(t, func(s *fakeSet) {
			s.fail("outcome", fault{kind: kind})
			s.add(1, "a")
			s.run(Options{Parallel: 2}, 0)
			time.Sleep(second)
			require.Contains(t, with(s, func() []string { return s.logs }), line)
		})
	}
}

func TestAQueueBesideAnIdleOneGetsHalfOfTheSlots(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.due["idle"] = time.Now().Add(time.Hour)
		s.add(10, "hung")
		s.run(Options{Parallel: 8}, 0)
		time.Sleep(second)
		require.Equal(t, 4, s.holds("hung"))
	})
}

func TestEachEndOfASetsJobIsLoggedWithItsReason(t *testing.T) {
	const lost = "WARN a job has lost its reservation"
	for name, test := range map[string]struct {
		err  error
		lose string // the call that finds the job lost
		want []string
	}{
		"a success":      {nil, "", nil},
		"a failure":      {RetryAfter(time.Hour, errFailed), "", []string{"WARN a job failed"}},
		"a dead job":     {ErrDoNotRetry, "", []string{"ERROR giving up on a job"}},
		"a lost renewal": {errFailed, "touch", []string{lost}},
		"a lost outcome": {Snooze(time.Hour), "outcome", []string{lost}},
	} {
		inSet(t, func(s *fakeSet) {
			s.handle = func(ctx context.Context, j *fakeJob) error {
				_ = takes(30*second)(ctx, j)
				return test.err
			}
			outcomes := s.recordOutcomes()
			s.fail(test.lose, fault{kind: Lost})
			s.add(1, "a")
			s.run(Options{Parallel: 1}, 0)
			time.Sleep(31 * second)

			require.Equal(t, test.want, s.lines(), name)
			require.Equal(t, test.lose == "touch", len(outcomes()) == 0, name)
			for _, o := range outcomes() {
				require.Equal(t, resultOf(test.err).reason, o.Reason, name)
			}
		})
	}
}

func TestAJobWhoseDeadLetterWasRefusedKeepsItsReason(t *testing.T) {
	for _, failure := range []error{ErrDoNotRetry, RetryAfter(time.Hour, errFailed)} {
		inSet(t, func(s *fakeSet) {
			s.handle = func(context.Context, *fakeJob) error { return failure }
			outcomes := s.recordOutcomes()
			s.fail("outcome", fault{kind: NoRoom})
			s.add(1, "a")
			s.run(Options{Parallel: 1}, 0)
			time.Sleep(second)

			s.fail("outcome", nil)
			s.expire("a", &fakeJob{deliveries: givenUpCount})
			time.Sleep(second)
			require.Len(t, outcomes(), 2)
			require.Equal(t, failure == ErrDoNotRetry, outcomes()[1].Reason == failure.Error())
		})
	}
}

func TestAJobThatIsNotDueIsParkedOnceWhateverMaxPause(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		outcomes := s.recordOutcomes()
		s.queueLocked("a").unread = []*fakeJob{{terms: Terms{Due: time.Now().Add(20 * second)}}}
		s.add(0, "a")
		s.run(Options{Parallel: 1, MaxPause: second}, 0)
		time.Sleep(20*second - trip)
		require.Equal(t, [2]int{0, 1}, [2]int{s.runs("a"), len(outcomes())})
		time.Sleep(moment)
		require.Equal(t, 1, s.runs("a"))
	})
}

func TestQueuesThatTimeOutShareHalfOfTheSlots(t *testing.T) {
	for _, test := range []struct {
		takes, timeout time.Duration
		want           int
	}{{time.Hour, second, 4}, {second, 2 * second, 8}, {second, 0, 8}} {
		inSet(t, func(s *fakeSet) {
			s.handle = takes(test.takes)
			s.add(1, names("q", 8)...)
			s.run(Options{Parallel: 8, Tries: 1, Timeout: test.timeout}, 0)
			time.Sleep(keepMember + time.Minute) // as until a late retry

			s.add(1, names("q", 8)...)
			time.Sleep(moment)
			require.Equal(t, test.want, s.holds(""), test)
		})
	}
}

func TestAJobThatEndsLongAfterAStopIsStored(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.handle = takes(3 * storeWait)
		s.add(2, "a")
		stop := s.run(Options{Parallel: 1, StopTimeout: time.Hour}, 0)
		time.Sleep(second)
		require.NoError(t, stop())
		require.Equal(t, [3]int{1, 0, 1}, [3]int{s.runs("a"), s.pending(), len(s.queues["a"].unread)})
	})
}

func TestAHandlersPauseReplacesBackoff(t *testing.T) {
	for failure, want := range map[error]time.Duration{errFailed: time.Minute, RetryAfter(time.Hour, nil): time.Hour} {
		inSet(t, func(s *fakeSet) {
			s.handle = func(context.Context, *fakeJob) error { return failure }
			outcomes := s.recordOutcomes()
			s.add(1, "a")
			s.run(Options{Parallel: 1, Backoff: func(int, error) time.Duration { return time.Minute }}, 0)
			time.Sleep(second)
			require.Equal(t, want, outcomes()[0].Delay)
		})
	}
}
