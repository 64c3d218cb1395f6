package batcher

import (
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

func TestQueuesShareTheirRunners(t *testing.T) {
	withPool(t, 3, func(t *testing.T, pool *RunnerPool, rigs []*rig) {
		defer pool.Dismiss(nil)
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

		last := pool.mu.idle[1]
		rigs[1].Close()
		select {
		case <-last.exited:
		default:
			t.Error("the runner has outlived its queue")
		}
		require.Len(t, pool.mu.idle, 1)
	})
}

func TestRunnerPoolShrinksToItsLoad(t *testing.T) {
	withPool(t, 10, func(t *testing.T, pool *RunnerPool, rigs []*rig) {
		idle := func() int {
			synctest.Wait()
			pool.mu.Lock()
			defer pool.mu.Unlock()
			return len(pool.mu.idle)
		}

		for burst := range 3 {
			if burst == 2 { // the timer has ended in another way
				rigs[0].addAll("first")
				rigs[0].finish(nil)
				rigs[0].runners = rigs[0].runners[:len(rigs[0].runners)-1]
				pool.Dismiss(nil)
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
