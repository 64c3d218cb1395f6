package worker

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/ctxtime"
)

func TestAStepStoresOutcomesAndTakesTheNextJobs(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.handle = takes(100 * trip)
		s.add(50, "a")
		s.run(Options{Parallel: 1}, 0)
		time.Sleep(10 * second)
		require.Equal(t, [3]int{50, 50, 1}, [3]int{s.runs("a"), s.count("take"), s.count("store")})
	})
}

func TestALostReplySpendsNoTry(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		var deliveries []int
		s.handle = func(ctx context.Context, j *fakeJob) error {
			s.change(func() { deliveries = append(deliveries, j.deliveries) })
			ctxtime.Sleep(ctx, time.Duration(j.id)*100*trip)
			return nil
		}
		s.add(3, "a")
		s.run(Options{Parallel: 8}, 0)
		time.Sleep(moment)

		s.change(func() {
			s.lostReplies = 3
			s.queues["a"].unread = []*fakeJob{{id: 3}, {id: 4}}
		})
		s.announce([]string{"a"})
		time.Sleep(2 * second)
		require.Equal(t, slices.Repeat([]int{1}, 5), with(s, func() []int { return deliveries }))
		require.Zero(t, s.pending())
	})
}

func TestAJobWhoseSlotWasLentIsHandedBack(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		var deliveries []int
		s.handle = func(ctx context.Context, j *fakeJob) error {
			s.change(func() { deliveries = append(deliveries, j.deliveries) })
			return takes(15*second)(ctx, j)
		}
		s.freeze("slow", true)
		s.add(1, "slow/a")
		s.run(Options{Parallel: 1}, 0)
		time.Sleep(moment)
		s.add(1, "live/a")
		time.Sleep(5 * second)
		require.Equal(t, 1, s.holds("live/a"))

		s.freeze("slow", false)
		time.Sleep(second)
		require.Equal(t, 1, s.pending())
		time.Sleep(time.Minute)
		require.Equal(t, []int{1, 1}, with(s, func() []int { return deliveries }))
		require.Equal(t, 1, with(s, func() int { return s.peak }))
	})
}

func TestTheJobOfASlowReplyRunsOnlyIfStillHeld(t *testing.T) {
	for touch, want := range map[error]int{nil: 1, fault{kind: Temporary}: 1, fault{kind: Lost}: 0} {
		inSet(t, func(s *fakeSet) {
			s.fail("touch", touch)
			s.slowReplies = 30 * second
			s.add(1, "a")
			s.run(Options{Parallel: 1}, 0)
			time.Sleep(31 * second)
			require.Equal(t, want, s.runs("a"))
		})
	}
}

func TestTheEndOfAJobRefillsALimitedQueue(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.handle = takes(100 * trip)
		s.add(90, "a")
		s.queues["a"].running = 3
		for range 3 {
			s.run(Options{Parallel: 8}, 0)
		}
		time.Sleep(30*101*trip + moment)
		require.Equal(t, [2]int{90, 3}, [2]int{s.runs("a"), with(s, func() int { return s.peak })})
	})
}

func TestFullQueuesCostOnlyTheirRoutineChecks(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.add(5, names("hung", 100)...)
		for _, q := range s.queues {
			q.running = 1
		}
		s.run(Options{Parallel: 1000}, 0)
		time.Sleep(5 * second)

		checks, takes := s.count("check"), s.count("take")
		time.Sleep(routineDelay + routineSpread)
		require.Equal(t, takes, s.count("take"))
		require.LessOrEqual(t, s.count("check")-checks, 200)
	})
}

func TestOneWorkerKeepsTheTimeOfARate(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.add(1000, "a")
		s.queues["a"].interval = 200 * trip
		for range 5 {
			s.run(Options{Parallel: 8}, 0)
		}
		time.Sleep(time.Minute)
		require.InDelta(t, 300, s.runs("a"), 5)
		require.Less(t, s.count("take"), 330)
	})
}

func TestAWorkerThatMissesAStartLeavesTheRateToTheOther(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.add(10, "a")
		s.queues["a"].interval = 2 * second
		s.run(Options{Parallel: 8}, 0)
		for range 20 {
			time.Sleep(second)
			s.change(func() { s.queues["a"].started = time.Now() })
		}
		require.Equal(t, 2, s.count("take"))
	})
}

func TestAnotherWorkerTakesOverTheRateOfAFullOne(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.handle = takes(500 * trip)
		s.add(1000, "a")
		s.queues["a"].interval = 200 * trip
		for range 4 {
			s.run(Options{Parallel: 1}, 0)
		}
		time.Sleep(time.Minute)
		require.Greater(t, s.runs("a"), 285)
	})
}

func TestABurstOverManyQueuesReachesAllIdleWorkers(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		for range 30 {
			s.run(Options{Parallel: 1}, 0)
		}
		time.Sleep(2*second + moment)
		s.add(1, names("hung", 30)...)
		time.Sleep(second)
		require.Equal(t, 30, s.holds(""))
	})
}

func TestAFullWorkerLooksForJobsOnceASecond(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.add(10, "hung")
		s.run(Options{Parallel: 1}, 0)
		time.Sleep(5 * second)
		leases, others := s.count("lease"), s.count("check")+s.count("take")+s.count("await")+s.count("announce")
		time.Sleep(time.Minute)
		require.InDelta(t, 60, s.count("lease")-leases, 2)
		require.Equal(t, others, s.count("check")+s.count("take")+s.count("await")+s.count("announce"))
	})
}

func TestCappedQueuesDelayNoScheduledJob(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.add(2, names("hung", 1000)...)
		s.run(Options{Parallel: 2000}, 1)
		time.Sleep(10 * second)
		s.change(func() {
			s.queueLocked("a").parked = []*fakeJob{{returns: time.Now()}}
			s.due["a"] = time.Now()
		})
		time.Sleep(second + 2*moment)
		require.Equal(t, 1, s.runs("a"))
	})
}

func TestTheLogNamesTheQueuesThatHoldAllSlots(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		lines := func() int { return with(s, func() int { return len(s.logs) }) }
		s.add(10, "hung1")
		s.run(Options{Parallel: 4}, 0)
		time.Sleep(10 * second)
		s.add(10, "hung2")
		time.Sleep(time.Minute - second)
		require.Zero(t, lines())

		time.Sleep(3 * second)
		require.Equal(t, 1, lines())
		require.Contains(t, with(s, func() string { return s.logged }), `"hung1": 4, "hung2": 1`)
		time.Sleep(8 * time.Minute)
		require.Equal(t, 4, lines())
	})
}

func TestEachNewHoldOfAllSlotsIsLoggedAfterAMinute(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.handle = takes(reportHeldAfter + 10*second)
		s.add(3, "a")
		s.run(Options{Parallel: 1}, 0)
		time.Sleep(5 * reportHeldAfter)
		require.Len(t, s.lines(), 3)
	})
}

func TestBusySlotsAreNotLogged(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.handle = takes(50 * second)
		s.add(100, "a", "b", "c")
		s.run(Options{Parallel: 2}, 0)
		time.Sleep(10 * time.Minute)
		require.Empty(t, with(s, func() []string { return s.logs }))
	})
}

func TestAJobsOwnTimeoutReplacesTheWorkers(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.queueLocked("hung").unread = []*fakeJob{{terms: Terms{Timeout: 5 * second, Tries: 1}}}
		s.add(0, "hung")
		s.run(Options{Parallel: 2, Timeout: second}, 0)
		time.Sleep(5 * second)
		require.Equal(t, 1, s.holds("hung"))
		time.Sleep(moment)
		require.Equal(t, 1, s.count("dead"))
	})
}

func TestShortJobsOfABatchShareAStepButDoNotWaitForALongOne(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		var started atomic.Int64
		s.handle = func(ctx context.Context, j *fakeJob) error {
			if started.Add(1) == 1 {
				return takes(time.Minute)(ctx, j)
			}
			return takes(time.Duration(started.Load())*10*time.Microsecond)(ctx, j)
		}
		s.add(8, "only")
		s.run(Options{Parallel: 8}, 0)

		time.Sleep(moment)
		require.Equal(t, 1, with(s, func() int { return len(s.queues["only"].pending) }))
		require.Equal(t, 1, s.count("store"))
	})
}

func TestAStopHandsBackTheJobsOfALostReply(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.lostReplies = 1
		s.fail("store", fault{kind: Temporary})
		s.add(1, "a")
		stop := s.run(Options{Parallel: 8}, 0)
		time.Sleep(3 * storePause)
		require.Equal(t, 1, s.pending())

		time.AfterFunc(2*readWait, func() { s.fail("store", nil) })
		require.NoError(t, stop())
		require.Zero(t, s.pending())
	})
}

func TestAStopEndsAlthoughALostReplyCannotBeHandedBack(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.lostReplies = 1
		s.fail("store", fault{kind: Temporary})
		s.add(1, "a")
		stop := s.run(Options{Parallel: 8}, 0)
		time.Sleep(10 * second)
		require.InDelta(t, 10, s.count("store"), 2, "it tries once a second")

		steps := 0
		s.change(func() {
			s.onStep = func(_ *Step, _ *Stepped, err error) error {
				steps++
				if steps > 1000 { // ends a spin, in which no time would pass
					return nil
				}
				return err
			}
		})
		began := time.Now()
		require.NoError(t, stop())
		require.LessOrEqual(t, time.Since(began), storeWait+checkWait+moment)
		require.Less(t, steps, 20)
	})
}

func TestDueAndNewJobsTakeTurns(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		ran := s.recordRuns()
		var first []Origin
		s.onStep = func(step *Step, _ *Stepped, err error) error {
			first = append(first, step.First)
			return err
		}
		s.add(3, "a")
		s.queues["a"].parked = []*fakeJob{{id: 10}, {id: 11}, {id: 12}}
		s.run(Options{Parallel: 1}, 0)
		time.Sleep(second)
		require.Equal(t, []int{10, 0, 11, 1, 12, 2}, ran())
		require.Equal(t, []Origin{0, Unread, Parked}, with(s, func() []Origin { return first[:3] }), "or the server chooses")
	})
}

// After a due job the new ones go first, but those that are handed back must pass them.
func TestTheJobsOfAFailedTakeKeepTheirOrder(t *testing.T) {
	for _, inDoubt := range []bool{true, false} {
		inSet(t, func(s *fakeSet) {
			ran := s.recordRuns()
			failed := false
			s.onStep = func(step *Step, stepped *Stepped, err error) error {
				if failed || step.First != Unread {
					return err
				}
				failed = true
				*stepped = Stepped{InDoubt: inDoubt}
				return fault{kind: Temporary}
			}
			s.add(0, "a")
			s.queues["a"].parked = []*fakeJob{{id: 10}}
			s.run(Options{Parallel: 1}, 0)
			time.Sleep(moment)

			s.add(3, "a")
			time.Sleep(5 * second)
			require.True(t, with(s, func() bool { return failed }))
			require.Equal(t, []int{10, 0, 1, 2}, ran())
		})
	}
}

func TestALostReplyHandsBackNoJobThatRuns(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.add(1, "hung")
		s.run(Options{Parallel: 8}, 0)
		time.Sleep(moment)
		s.add(1, "hung")
		time.Sleep(moment)

		s.change(func() { s.lostReplies = 1 })
		s.add(1, "hung")
		time.Sleep(moment + storePause)
		require.Equal(t, [2]int{3, 3}, [2]int{s.runs("hung"), s.pending()})
	})
}

func TestOutcomesThatDoNotFitFollowAtOnce(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.perStep = 1
		s.add(8, "a")
		s.run(Options{Parallel: 8}, 0)
		time.Sleep(moment)
		require.Equal(t, [2]int{8, 0}, [2]int{s.runs("a"), s.pending()})
		require.Empty(t, s.lines())
	})
}

func TestAnOutcomeIsRepeatedOnlyAfterAStepThatMayHaveStoredIt(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		outcomes := s.recordOutcomes()
		s.fail("outcome", fault{kind: Temporary})
		s.add(1, "a")
		s.run(Options{Parallel: 1}, 0)
		time.Sleep(moment + storePause)
		s.fail("store", fault{kind: Temporary})
		time.Sleep(storePause)
		s.fail("store", nil)
		time.Sleep(2 * storePause)

		var repeated []bool
		for _, o := range outcomes() {
			repeated = append(repeated, o.Repeated)
		}
		require.Equal(t, []bool{false, false, false, true, true}, repeated)
	})
}

// The size of a take grows with Latency, so a reply that has only waited must not raise it.
func TestAStepStatesTheLastAndTheShortestRoundTrip(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		var last Step
		s.onStep = func(step *Step, _ *Stepped, err error) error {
			last = *step
			return err
		}
		s.add(1, "a")
		s.run(Options{Parallel: 1}, 0)
		time.Sleep(moment)
		s.change(func() { s.slowReplies = 40 * trip })
		s.add(1, "a")
		time.Sleep(2 * moment)
		step := with(s, func() Step { return last })
		require.Equal(t, 41*trip, step.RoundTrip)
		require.InEpsilon(t, trip, step.Latency, 0.1)

		s.add(1000, "a")
		time.Sleep(10 * second)
		require.Equal(t, 41*trip, with(s, func() Step { return last }).Latency, "the server is far away now")
	})
}

func TestAnotherWorkerFindsTheJobsThatAStepHasParked(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		parks := false
		s.onStep = func(_ *Step, stepped *Stepped, err error) error {
			stepped.Parked = parks
			return err
		}
		s.handle = takes(5 * second)
		s.add(2, "a")
		s.run(Options{Parallel: 2}, 0)
		time.Sleep(4 * second)
		require.Zero(t, s.count("recheck"))

		s.change(func() { parks = true })
		time.Sleep(second + moment)
		require.Equal(t, 1, s.count("recheck"))
	})
}

func TestAnAnnouncedQueueWithoutAStreamLeavesTheSet(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.announce([]string{"deleted"})
		s.run(Options{Parallel: 1}, 0)
		time.Sleep(3 * second)
		require.Zero(t, with(s, func() int { return len(s.due) }))
	})
}

func TestTheLogNamesOnlyTheQueuesThatHoldTheMostSlots(t *testing.T) {
	for queues, end := range map[int]string{39: `"hung9": 1for`, 41: `"hung7": 1, and 2 more`} {
		inSet(t, func(s *fakeSet) {
			s.add(1, names("hung", queues)...)
			s.add(2, "the hung")
			s.run(Options{Parallel: queues + 2}, 2)
			time.Sleep(reportHeldAfter - 10*second)
			s.add(1, "waits")
			time.Sleep(11 * second)

			logged := with(s, func() string { return s.logged })
			require.Contains(t, logged, `queues"the hung": 2, "hung0": 1, `)
			require.Contains(t, logged, end)
		})
	}
}

func TestNoOutcomeOfABatchWaitsForAHungJob(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.handle = func(ctx context.Context, j *fakeJob) error {
			return takes([]time.Duration{0, second, 2 * second, time.Hour}[j.id])(ctx, j)
		}
		s.add(4, "a")
		s.run(Options{Parallel: 4}, 0)
		time.Sleep(moment)
		for want := 3; want > 0; want-- {
			require.Equal(t, want, s.pending())
			time.Sleep(second)
		}
	})
}

func TestFreeSlotsWaitOnlyBrieflyForABatch(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.add(1, names("hung", 7)...)
		s.run(Options{Parallel: 8}, 0)
		time.Sleep(moment)
		s.add(10, "a")
		time.Sleep(2 * moment)
		require.Equal(t, 10, s.runs("a"))
	})
}

func TestADoubtLastsFromTheFirstFailedTakeToTheNextReply(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		var doubts []time.Time
		s.onStep = func(step *Step, _ *Stepped, err error) error {
			doubts = append(doubts, step.DoubtSince)
			return err
		}
		s.fail("take", fault{kind: Temporary})
		s.add(1, "a")
		stop := s.run(Options{Parallel: 1}, 0)
		time.Sleep(10 * second)
		s.fail("take", nil)
		time.Sleep(5 * second)
		require.NoError(t, stop())

		require.Greater(t, len(doubts), 4)
		require.NotZero(t, doubts[1])
		require.Equal(t, []time.Time{{}, doubts[1], {}}, slices.Compact(slices.Clone(doubts)))
	})
}

func TestARefusedHandBackIsNotRepeatedAtOnce(t *testing.T) {
	inSet(t, func(s *fakeSet) {
		s.lostReplies = 1
		s.fail("store", fault{kind: Permanent})
		s.add(1, "a")
		s.run(Options{Parallel: 1}, 0)
		time.Sleep(refusedDelay / 2)
		require.Equal(t, 1, s.count("store"))
	})
}
