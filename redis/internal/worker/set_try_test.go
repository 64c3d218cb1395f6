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
