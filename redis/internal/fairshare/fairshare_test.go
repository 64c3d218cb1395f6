package fairshare

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var usual = Options{Parallel: 32}

func TestAnInstantBacklogKeepsItsPaceBesideSlowTenants(t *testing.T) {
	for _, slow := range []int{40, 400} {
		simulate(t, usual, func(s *simulation) {
			s.add(slow, 100, 15*time.Second)
			s.run(s.about(10 * time.Minute))

			began := s.now
			healthy := s.add(1, 5000, instant)[0]
			s.run(time.Minute)
			require.Equal(s, 5000, healthy.ended)
			require.Less(s, healthy.lastEnd-began, 15*time.Second, "one slow job's time")
		})
	}
}

func TestAHealthyTenantStartsAtOnceBesideThoseThatTimeOut(t *testing.T) {
	simulate(t, usual, func(s *simulation) {
		s.timeout = 15 * time.Second
		hung := s.add(40, 100, forever)
		s.run(time.Minute)
		require.Equal(s, 16, s.running)

		healthy := s.add(1, 0, 50*ms)[0]
		for range 100 {
			s.give(healthy, 1+s.rng.IntN(3))
			s.run(s.about(time.Second))
		}
		require.Less(s, healthy.longest, 2*ms)

		for _, q := range hung { // their endpoints recover
			q.takes = 100 * ms
		}
		s.run(time.Minute)
		require.Equal(s, 4000, sum(hung, ended))
	})
}

func TestAStrayTimeoutDoesNotPutATenantBehindAllThatHang(t *testing.T) {
	simulate(t, usual, func(s *simulation) {
		s.timeout = 15 * time.Second
		s.add(400, 100, forever)
		s.run(s.about(5 * time.Minute))

		for range 40 { // they meet each phase of the others' rounds
			healthy := s.add(1, 1, forever)[0]
			s.run(s.timeout + 10*ms)
			require.True(s, healthy.Late())

			healthy.takes = 50 * ms
			s.give(healthy, 20)
			s.run(s.timeout + time.Second)
			require.Equal(s, 21, healthy.ended)
		}
	})
}

func TestTenantsThatBeginToHangTogetherTakeTurns(t *testing.T) {
	simulate(t, usual, func(s *simulation) {
		s.timeout = 15 * time.Second
		hung := s.add(100, 100, forever)
		s.run(10 * time.Minute)
		for _, q := range hung {
			require.InDelta(s, 7, q.ended, 2)
		}
	})
}

func TestBusyTenantsGetEqualSlotTime(t *testing.T) {
	simulate(t, Options{Parallel: 8}, func(s *simulation) {
		for _, takes := range []time.Duration{10 * ms, 50 * ms, 300 * ms, 2 * time.Second} {
			s.add(10, 10_000, takes)
		}
		s.run(4 * time.Minute)

		share := 4 * time.Minute * 8 / 40
		for _, q := range s.tenants {
			require.InEpsilon(s, float64(share), float64(q.used), 0.12, q.takes)
		}
	})
}

// A job is charged when it starts, by the time of the one before, and that is corrected when it ends.
func TestATenantPaysForABatchThatTurnsOutSlow(t *testing.T) {
	simulate(t, Options{Parallel: 8, PerQueue: 8}, func(s *simulation) {
		uneven, steady := s.add(1, 1_000_000, instant)[0], s.add(1, 100_000, 100*ms)[0]
		for range 50 {
			for before := uneven.ended; uneven.ended < before+20; {
				s.run(10 * ms)
			}
			uneven.takes = time.Second
			s.run(time.Second)
			uneven.takes = instant
		}
		require.Less(s, uneven.used, 2*steady.used)
	})
}

func TestABurstyTenantIsNextBesideBacklogs(t *testing.T) {
	simulate(t, Options{Parallel: 4}, func(s *simulation) {
		s.add(200, 1000, 100*ms)
		s.run(30 * time.Second)

		bursty := s.add(1, 0, 5*ms)[0]
		for range 20 {
			s.give(bursty, 1+s.rng.IntN(3))
			s.run(s.about(5 * time.Second))
		}
		require.Empty(s, bursty.added)
		require.Less(s, bursty.longest, 500*ms, "a round takes 5 s")
	})
}

func TestNewTenantsStarveNoBacklog(t *testing.T) {
	simulate(t, Options{Parallel: 4}, func(s *simulation) {
		old := s.add(1, 10_000, 100*ms)[0]
		s.run(time.Minute)

		before := old.ended
		for range 3000 { // they alone would keep all slots busy
			s.add(1, 1, 100*ms)
			s.run(25 * ms)
		}
		require.Greater(s, old.ended-before, 30)
	})
}

func TestAJobThatHasHungDoesNotHoldBackItsQueue(t *testing.T) {
	simulate(t, Options{Parallel: 2}, func(s *simulation) {
		hung := s.add(1, 1, time.Hour)[0]
		s.add(4, 10_000, 5*time.Second)
		for hung.ended == 0 {
			s.run(time.Minute)
		}

		hung.takes = time.Second
		s.give(hung, 2)
		s.run(5 * time.Minute)
		require.Equal(s, 3, hung.ended)
	})
}

// A queue that was held to its share has no claim to make up for that.
func TestACappedTenantSavesNoSlotTime(t *testing.T) {
	simulate(t, Options{Parallel: 4, PerQueue: 1}, func(s *simulation) {
		s.add(4, 100_000, 100*ms)
		s.add(1, 1, 50*time.Second) // it moves the clock
		s.run(5 * time.Minute)

		late := s.add(4, 100_000, 100*ms)
		s.run(20 * time.Second)
		require.InEpsilon(s, 400, sum(late, ended), 0.2)
	})
}

func TestATenantOwesNothingForTimeThatNoOtherWanted(t *testing.T) {
	simulate(t, Options{Parallel: 8}, func(s *simulation) {
		s.add(4, 1, forever)
		old := s.add(1, 100_000, 100*ms)[0]
		s.run(10 * time.Minute)

		before := old.ended
		s.add(9, 100_000, 100*ms)
		s.run(time.Minute)
		require.InEpsilon(s, 240, old.ended-before, 0.2)
	})
}

func TestInstantJobsPayForTheirRoundTrips(t *testing.T) {
	simulate(t, Options{Parallel: 1}, func(s *simulation) {
		s.RoundTrip = 20 * ms
		slow := s.add(1, 1000, time.Second)[0]
		s.add(1, 100_000, instant)
		s.run(2 * time.Minute)
		require.InEpsilon(s, 60, slow.ended, 0.2)
	})
}

func TestTenantsThatHaveTimedOutReturnToHalfOfTheSlots(t *testing.T) {
	simulate(t, Options{Parallel: 32, PerQueue: 32}, func(s *simulation) {
		s.timeout = time.Second
		hung := s.add(2, 1, forever)
		s.run(time.Minute)
		s.give(hung[0], 100)
		s.run(100 * ms)
		require.Equal(s, 16, s.running)
	})
}

func TestEachHungTenantGetsHalfOfTheRest(t *testing.T) {
	simulate(t, usual, func(s *simulation) {
		var held []int
		for range 7 {
			q := s.add(1, 100, forever)[0]
			s.run(time.Minute)
			held = append(held, q.Running())
		}
		require.Equal(s, []int{16, 8, 4, 2, 1, 1, 0}, held)
	})
}

func TestAnOnlyQueueLeavesOthersASpareSlot(t *testing.T) {
	simulate(t, usual, func(s *simulation) {
		s.Only = true
		s.add(1, 100, forever)
		s.run(time.Second)
		require.Equal(s, 32, s.running)

		s.Only = false
		later := s.add(3, 10, 100*ms)
		s.run(SoleWait - time.Second)
		require.Zero(s, sum(later, ended))
		s.run(time.Second)
		s.run(10 * time.Second)
		require.Equal(s, [2]int{30, 33}, [2]int{sum(later, ended), s.peak})
	})
}

func TestShortJobsShareTheirTurns(t *testing.T) {
	simulate(t, usual, func(s *simulation) {
		s.add(200, 200, instant)
		s.run(50 * ms)
		usual := s.RoundTrip
		s.RoundTrip = 10 * ms // for a moment, in which the batches fall apart
		s.run(50 * ms)
		s.RoundTrip = usual
		s.run(10 * time.Second)
		require.Equal(s, 40_000, sum(s.tenants, ended))
		require.Less(s, sum(s.tenants, func(q *tenant) int { return q.turns }), 40_000/6)
	})
}

func TestNoSlotWaitsForLongJobs(t *testing.T) {
	simulate(t, usual, func(s *simulation) {
		s.add(28, 1, forever)
		s.run(time.Second)
		s.add(1, 1000, instant)
		s.run(1000 * s.RoundTrip)
		require.Equal(s, 1000, sum(s.tenants, ended))
	})
}

func TestGatheringLeavesASlowLinkItsRate(t *testing.T) {
	simulate(t, usual, func(s *simulation) {
		s.RoundTrip = 20 * ms
		s.add(200, 200, instant)
		s.run(10 * time.Second)
		require.Greater(s, sum(s.tenants, ended), 32*500*9/10)
	})
}

func TestSmallQueuesNeedAboutOneTurnEach(t *testing.T) {
	simulate(t, usual, func(s *simulation) {
		s.add(2000, 4, instant)
		s.run(10 * time.Second)
		require.Equal(s, 8000, sum(s.tenants, ended))
		require.Less(s, sum(s.tenants, func(q *tenant) int { return q.turns }), 2400)
	})
}

func TestSmallQueuesLeaveNoSlotIdleOnASlowLink(t *testing.T) {
	for _, each := range []int{1, 4} {
		simulate(t, usual, func(s *simulation) {
			s.RoundTrip = 20 * ms
			s.add(2000, each, instant)
			s.run(time.Duration(2000*each/32) * s.RoundTrip * 13 / 10)
			require.Equal(s, 2000*each, sum(s.tenants, ended))
		})
	}
}

func TestNewTenantsGetNoBatchWhileJobsAreLong(t *testing.T) {
	simulate(t, usual, func(s *simulation) {
		s.add(1, 100, instant)
		s.add(1, 1, time.Second)
		s.run(time.Minute)
		for _, q := range s.add(32, 100, forever) {
			s.run(time.Second)
			require.Equal(s, 1, q.Running())
		}
	})
}

func TestOutcomesBeyondTheSlotsTakeSlotsUnlessTheyAreStuck(t *testing.T) {
	s, now := Scheduler[int]{Options: Options{Parallel: 4}}, time.Now()
	queues := make([]Queue[int], 6)
	for i := range queues {
		s.Join(&queues[i])
		q, _ := s.Next(now)
		s.Begin(q, 1, false, now)
		s.End(q, Run{})
	}
	require.Equal(t, 2, s.Free(now))

	s.Stored(&queues[0], 0, true)
	s.Stored(&queues[1], 1, false)
	require.Equal(t, 4, s.Free(now))
	s.Join(&queues[0])
	q, _ := s.Next(now)
	require.Equal(t, 2, q.Granted(), "it holds one, and takes a slot while it holds fewer than are free")
}

// Whatever the tenants do, no limit is exceeded, each job ends unless its slots are hung, and nothing is left.
func TestRandomTenantsAllFinish(t *testing.T) {
	for _, o := range []Options{usual, {Parallel: 1}, {Parallel: 5}, {Parallel: 8, PerQueue: 3}} {
		simulate(t, o, func(s *simulation) {
			s.timeout = 2 * time.Second
			kinds := []time.Duration{instant, instant, 5 * ms, 200 * ms, time.Second, forever}
			jobs := 0
			for range 300 {
				if len(s.tenants) < 3 || s.rng.IntN(4) == 0 {
					s.add(1, 0, kinds[s.rng.IntN(len(kinds))])
				}

				q, burst := s.tenants[s.rng.IntN(len(s.tenants))], s.rng.IntN(20)
				if s.rng.IntN(10) == 0 {
					q.takes = kinds[s.rng.IntN(len(kinds))]
				}
				s.give(q, burst)
				jobs += burst
				s.run(time.Duration(s.rng.IntN(500)) * ms)
			}
			s.run(3 * time.Hour)

			require.Equal(s, jobs, sum(s.tenants, ended))
			require.LessOrEqual(s, s.peak, o.Parallel+1-min(o.PerQueue, 1))
			for _, q := range s.tenants {
				require.True(s, q.Idle())
				require.LessOrEqual(s, q.mostHeld, max(o.PerQueue, (o.Parallel+1)/2*(1-min(o.PerQueue, 1))))
			}
			require.Equal(s, [3]int{}, [3]int{s.busy, s.Waiting(), o.Parallel - s.Free(s.time())})
			require.Zero(s, s.total)
		})
	}
}
