package batcher

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// withCrew runs test on that many queues, which share a crew. The test's bubble fails if a runner outlives it.
func withCrew(t *testing.T, queues int, test func(*testing.T, *Crew, []*rig)) {
	synctest.Test(t, func(t *testing.T) {
		crew, rigs := new(Crew), make([]*rig, queues)
		for i := range rigs {
			rigs[i] = &rig{t: t, results: make(chan error)}
			rigs[i].Queue = New(Limits{Workers: 1, BatchJobs: 1, BatchBytes: unit, Bytes: unit, Crew: crew}, rigs[i])
		}
		test(t, crew, rigs)
	})
}

func TestQueuesShareTheirRunners(t *testing.T) {
	withCrew(t, 3, func(t *testing.T, crew *Crew, rigs []*rig) {
		defer crew.Dismiss()
		rigs[0].addAll("a")
		rigs[0].finish(nil)
		rigs[1].addAll("b")
		require.Equal(t, rigs[0].runners, rigs[1].runners)

		rigs[2].addAll("c")
		rigs[2].finish(nil)
		require.Equal(t, []string{"c"}, rigs[2].sent, "it has not waited for the stuck queue")

		rigs[0].Close()
		<-rigs[0].Done()
		rigs[1].finish(nil)
		require.Equal(t, []string{"b:answered"}, rigs[1].outcomes)
	})
}

func TestCrewShrinksToItsLoad(t *testing.T) {
	withCrew(t, 10, func(t *testing.T, crew *Crew, rigs []*rig) {
		idle := func() int {
			synctest.Wait()
			crew.mu.Lock()
			defer crew.mu.Unlock()
			return len(crew.mu.idle)
		}

		for range 2 { // the second burst finds the timer ended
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
	withCrew(t, 1, func(t *testing.T, _ *Crew, rigs []*rig) {
		rigs[0].addAll("a")
		rigs[0].Close()
		<-rigs[0].Done()
	})
}
