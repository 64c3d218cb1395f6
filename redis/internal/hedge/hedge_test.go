package hedge

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const ms = time.Millisecond

func TestCallsStartWhenDueUnlessStopped(t *testing.T) {
	type times = []time.Duration
	for name, tc := range map[string]struct {
		due  times
		stop []int
		want times // expected start times; zero if the call never starts
	}{
		"ascending":      {times{10 * ms, 20 * ms}, nil, times{10 * ms, 20 * ms}},
		"descending":     {times{20 * ms, 10 * ms}, nil, times{20 * ms, 10 * ms}},
		"within a tick":  {times{10 * ms, 10*ms + 1, 10*ms + 2}, nil, times{10 * ms, 10*ms + tick, 10*ms + tick}},
		"first stopped":  {times{10 * ms, 20 * ms, 30 * ms}, []int{0}, times{0, 20 * ms, 30 * ms}},
		"middle stopped": {times{10 * ms, 20 * ms, 30 * ms}, []int{1}, times{10 * ms, 0, 30 * ms}},
		"last stopped":   {times{10 * ms, 20 * ms, 30 * ms}, []int{2}, times{10 * ms, 20 * ms, 0}},
		"all stopped":    {times{10 * ms, 20 * ms, 30 * ms}, []int{1, 0, 2}, times{0, 0, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var timer Timer
				start := time.Now()
				calls := make([]Call, len(tc.due))
				got := make(times, len(tc.due))
				for i, due := range tc.due {
					calls[i].Start = func(*Attempt) { got[i] += time.Since(start) }
					timer.Watch(&calls[i], start.Add(due))
				}
				for _, i := range tc.stop {
					require.Nil(t, timer.Stop(&calls[i]))
				}
				time.Sleep(time.Second)
				synctest.Wait()
				require.Equal(t, tc.want, got)
			})
		})
	}
}

// One Call is reused for a slow, a fast and another slow first attempt.
func TestStopSignalsTheRunningAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var timer Timer
		finish := make(chan struct{})
		call := Call{Start: func(a *Attempt) { <-a.Returned; <-finish }}
		for range 2 {
			timer.Watch(&call, time.Now().Add(10*ms))
			time.Sleep(20 * ms)
			a := timer.Stop(&call)
			require.NotNil(t, a)
			synctest.Wait()
			select {
			case <-a.Done:
				t.Error("Done was closed before Start returned")
			default:
			}
			finish <- struct{}{}
			<-a.Done

			timer.Watch(&call, time.Now().Add(10*ms))
			require.Nil(t, timer.Stop(&call))
		}
	})
}

func TestStopAtTheDueTimeMissesNoAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var timer Timer
		var callers sync.WaitGroup
		started, reported := make([]bool, 100), make([]bool, 100)
		for i := range started {
			callers.Go(func() {
				call := Call{Start: func(*Attempt) { started[i] = true }}
				timer.Watch(&call, time.Now().Add(10*ms))
				time.Sleep(10 * ms)
				if a := timer.Stop(&call); a != nil {
					<-a.Done
					reported[i] = true
				}
			})
		}
		callers.Wait()
		time.Sleep(time.Second)
		require.Equal(t, started, reported)
	})
}

func TestFastCallAllocatesNothing(t *testing.T) {
	var timer Timer
	var call Call
	due := time.Now().Add(time.Hour)
	require.Zero(t, testing.AllocsPerRun(100, func() {
		timer.Watch(&call, due)
		timer.Stop(&call)
	}))
}
