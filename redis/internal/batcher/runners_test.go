package batcher

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// withPool runs test on that many queues, which share a pool. The test's bubble fails if a runner outlives it.
func withPool(t *testing.T, queues int, test func(*testing.T, *RunnerPool, []*rig)) {
	synctest.Test(t, func(t *testing.T) {
		pool, rigs := new(RunnerPool), make([]*rig, queues)
		for i := range rigs {
			rigs[i] = &rig{t: t, results: make(chan error)}
			rigs[i].Queue = New(Limits{Workers: 1, BatchJobs: 1, BatchBytes: unit, Bytes: unit, RunnerPool: pool}, rigs[i])
		}
		test(t, pool, rigs)
	})
}

func idleRunners(pool *RunnerPool) []*runner {
	synctest.Wait()
	pool.mu.Lock()
	defer pool.mu.Unlock()
	return slices.Collect(pool.mu.idle.all())
}

func TestQueuesShareTheirRunners(t *testing.T) {
	withPool(t, 3, func(t *testing.T, pool *RunnerPool, rigs []*rig) {
		defer pool.Dismiss()
		rigs[0].addAll("a")
		rigs[0].finish(nil)
		rigs[1].addAll("b")
		require.Equal(t, rigs[0].runners, rigs[1].runners)

		rigs[2].addAll("c")
		rigs[2].finish(nil)
		require.Equal(t, []string{"c"}, rigs[2].sent, "it has not waited for the stuck queue")

		rigs[1].finish(nil)
		rigs[0].Close()
		rigs[1].addAll("d")
		rigs[1].finish(nil)
		require.Equal(t, rigs[1].runners[0], rigs[1].runners[1], "another queue's end leaves its runner")

		require.Len(t, idleRunners(pool), 2)
	})
}

func TestClosingAQueueEndsItsOwnIdleRunners(t *testing.T) {
	withPool(t, 3, func(t *testing.T, pool *RunnerPool, rigs []*rig) {
		defer pool.Dismiss()
		for _, r := range rigs {
			r.addAll("a")
		}
		for _, r := range rigs {
			r.finish(nil)
		}
		rigs[0].addAll("b") // it takes over the runner of the last queue
		rigs[0].finish(nil)
		before := idleRunners(pool)
		require.Len(t, before, 3)

		rigs[2].Close()
		require.Equal(t, before, idleRunners(pool))

		rigs[0].Close()
		for _, r := range []*runner{before[0], before[2]} {
			select {
			case <-r.exited:
			default:
				t.Error("the runner has outlived its queue")
			}
		}
		require.Equal(t, before[1:2], idleRunners(pool))
	})
}

func TestRunnerPoolShrinksToItsLoad(t *testing.T) {
	withPool(t, 10, func(t *testing.T, pool *RunnerPool, rigs []*rig) {
		idle := func() int { return len(idleRunners(pool)) }

		for burst := range 3 {
			if burst == 2 { // the timer has ended in another way
				rigs[0].addAll("first")
				rigs[0].finish(nil)
				rigs[0].runners = rigs[0].runners[:len(rigs[0].runners)-1]
				pool.Dismiss()
				require.Nil(t, pool.mu.timer)
			}
			for _, r := range rigs {
				r.addAll("a")
			}
			for _, r := range rigs {
				r.finish(nil)
			}
			require.Equal(t, len(rigs), idle())

			for _, r := range rigs {
				time.Sleep(trimEvery / 3)
				r.addAll("b")
				r.finish(nil)
				require.Equal(t, rigs[0].runners[len(r.runners)-1], r.runners[len(r.runners)-1])
			}
			require.Equal(t, 1, idle())

			time.Sleep(2 * trimEvery)
			require.Zero(t, idle())
			require.Nil(t, pool.mu.timer)
		}
	})
}

func TestRunnerOfAClosedQueueExits(t *testing.T) {
	withPool(t, 1, func(t *testing.T, _ *RunnerPool, rigs []*rig) {
		rigs[0].addAll("a")
		rigs[0].Close()
		<-rigs[0].Done()
	})
}
