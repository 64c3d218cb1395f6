package fdengine_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestBlockedCallersAreAdmittedInOrder(t *testing.T) {
	s := scripted.Options{Script: func(*scripted.ServerConn, scripted.Request) scripted.Action {
		return scripted.Delay(time.Millisecond) // admits one caller at a time
	}}
	bubble(t, setup{Server: s, NoStart: true, Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		var wg sync.WaitGroup
		for i := range 20 {
			c := scripted.Echo(fmt.Sprint("c", i))
			wg.Go(func() {
				switch i % 3 {
				case 0:
					require.NoError(t, r.Submit(bg, c, oc))
				case 1:
					require.NoError(t, r.Do(bg, c))
				case 2:
					require.NoError(t, r.DoBatch(bg, []fdengine.Command{c}, nil))
				}
			})
			synctest.Wait()
		}
		failsAs(t, r.TrySubmit(scripted.Echo("x"), oc), carry.NotSent, fdengine.ErrQueueFull)
		r.listen()
		wg.Wait()
		pass(time.Second)
		require.Equal(t, tokens(echoes("c", 20, carry.NoRetry)), r.server.Order())
	})
}

// A small request that would fit must not overtake a large one that is waiting for capacity, or the
// large one could starve.
func TestSmallRequestDoesNotOvertakeLarge(t *testing.T) {
	o := fdengine.Options{WindowBytes: 1000, QueueBytes: 1000}
	bubble(t, setup{NoStart: true, Engine: o}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		first := &scripted.Cmd{Token: "first", Args: []string{strings.Repeat("x", 1200)}}
		big := &scripted.Cmd{Token: "big", Args: []string{strings.Repeat("x", 1000)}}
		small := scripted.Echo("small")
		submitAll(t, r, oc, first)
		go submitAll(t, r, oc, big)
		synctest.Wait()
		failsAs(t, r.TrySubmit(small, oc), carry.NotSent, fdengine.ErrQueueFull)
		go submitAll(t, r, oc, small)
		synctest.Wait()
		r.listen()
		pass(2 * time.Second)
		ok(t, oc, first, big, small)
	})
}

// Canceling a command during a retry delay must free its capacity without waiting for the delay to
// expire. Shutdown must not wait for the delay either.
func TestCancelDuringBackoffFreesCapacity(t *testing.T) {
	s := script{"a": always(scripted.Refuse("LOADING retry=50000"))}
	o := fdengine.Options{Window: 2, Queue: 2}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithTimeout(bg, time.Second)
		defer cancel()
		canceled := make(chan error, 4)
		for range cap(canceled) {
			go func() { canceled <- r.Do(ctx, scripted.Echo("a")) }()
		}
		synctest.Wait()
		full, stop := context.WithTimeout(bg, 500*time.Millisecond)
		defer stop()
		require.ErrorIs(t, r.Do(full, scripted.Echo("b")), context.DeadlineExceeded, "all the room is taken")
		for range cap(canceled) {
			failsAs(t, <-canceled, carry.NotSent, context.DeadlineExceeded)
		}
		soon, enough := context.WithTimeout(bg, time.Second)
		defer enough()
		require.NoError(t, r.Do(soon, scripted.Echo("b")), "%+v", r.Stats())
		_, err := r.Shutdown(soon)
		require.NoError(t, err)
	})
}

// A blocked Submit must be rejected exactly once if Close races with the cancellation of its
// context.
func TestCancelRacingCloseRejectsOnce(t *testing.T) {
	for range 20 {
		bubble(t, setup{NoStart: true, Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
			oc := &outcomes{}
			submitAll(t, r, oc, echoes("c", 2, carry.NoRetry)...)
			ctx, cancel := context.WithCancel(bg)
			var mu sync.Mutex
			var err error
			go func() {
				e := r.Submit(ctx, scripted.Echo("x"), oc)
				mu.Lock()
				err = e
				mu.Unlock()
			}()
			synctest.Wait()
			cancel()
			require.NoError(t, r.Close())
			<-r.Done()
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			failsAs(t, err, carry.NotSent)
			require.Equal(t, uint64(1), r.Stats().Rejected)
			require.Equal(t, 2, oc.count())
		})
	}
}

func TestCancelRacingAdmissionKeepsCapacity(t *testing.T) {
	o := fdengine.Options{Window: 5, Queue: 5}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		rng := rand.New(rand.NewPCG(9, 9))
		var wg sync.WaitGroup
		for range 50 {
			seed := rng.Uint64()
			wg.Go(func() {
				own := rand.New(rand.NewPCG(seed, 1))
				for range tally.Count(30, 100) {
					ctx, cancel := context.WithCancel(bg)
					if own.IntN(2) == 0 {
						go cancel()
					}
					_ = r.Do(ctx, scripted.Echo("x"))
					cancel()
				}
			})
		}
		wg.Wait()
		pass(time.Second)
		r.server.FreezeExec(true)
		n := 0
		oc := &outcomes{}
		for range 20 {
			if r.TrySubmit(scripted.Echo("y"), oc) == nil {
				n++
			}
		}
		require.Equal(t, 10, n)
		r.server.FreezeExec(false)
		pass(time.Second)
	})
}

func TestCanceledSubmitterUnblocksNext(t *testing.T) {
	o := fdengine.Options{WindowBytes: 1000, QueueBytes: 1000}
	bubble(t, setup{NoStart: true, Engine: o}, func(t *testing.T, r *rig) {
		o, small := &outcomes{}, scripted.Echo("small")
		submitAll(t, r, o, scripted.Echo("first"))
		ctx, cancel := context.WithCancel(bg)
		canceled, in := make(chan error, 1), make(chan error, 1)
		go func() {
			canceled <- r.Submit(ctx, &scripted.Cmd{Token: "big", Args: []string{strings.Repeat("x", 5000)}}, o)
		}()
		synctest.Wait()
		go func() { in <- r.Submit(bg, small, o) }()
		synctest.Wait()
		require.Empty(t, in)
		cancel()
		failsAs(t, <-canceled, carry.NotSent, context.Canceled, fdengine.ErrNotSent)
		synctest.Wait()
		require.NoError(t, <-in)
		r.listen()
		pass(time.Second)
		ok(t, o, small)
		require.Equal(t, []string{"first", "small"}, r.server.Order())
	})
}

func TestOutageFailsBlockedSubmitters(t *testing.T) {
	o := fdengine.Options{Window: 1, Queue: 1, MaxOutage: time.Second}
	bubble(t, setup{NoStart: true, Engine: o}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		submitAll(t, r, o, echoes("c", 2, carry.NoRetry)...)
		st := r.Stream()
		for _, do := range []func(fdengine.Command) error{
			func(c fdengine.Command) error { return r.Do(bg, c) },
			func(c fdengine.Command) error { return r.Submit(bg, c, o) },
			func(c fdengine.Command) error { return st.Submit(bg, c, o) },
			func(c fdengine.Command) error { return r.DoBatch(bg, []fdengine.Command{c}, nil) },
		} {
			go func() { o.Complete(nil, do(scripted.Echo("w"))) }()
		}
		pass(1100 * time.Millisecond)
		require.Equal(t, 6, o.count())
		err, _ := o.of(nil)
		failsAs(t, err, carry.NotSent, fdengine.ErrUnavailable)
		require.Equal(t, uint64(4), r.Stats().Rejected)
		require.ErrorIs(t, st.Flush(bg), fdengine.ErrStreamBroken, "who comes behind it must not run")
	})
}

// The requests of canceled callers must be freed even while an earlier caller is still waiting for
// capacity.
func TestCanceledWaitersAreFreed(t *testing.T) {
	s := script{"busy": always(scripted.Stall())}
	o := fdengine.Options{Window: 1, Queue: 1, ReadTimeout: -1}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		submitAll(t, r, o, scripted.Echo("busy"), scripted.Echo("queued"))
		go func() { o.Complete(nil, r.Do(bg, scripted.Echo("stays"))) }()
		synctest.Wait()
		const size = 100 << 10
		waiters := tally.Count(250, 1000)
		before := heap()
		for range waiters {
			ctx, cancel := context.WithTimeout(bg, time.Millisecond)
			require.Error(t, r.Do(ctx, scripted.Echo(strings.Repeat("x", size))))
			cancel()
		}
		pass(time.Second)
		require.Less(t, int(heap()), int(before)+waiters*size/5)
		_ = r.Close()
	})
}

// heap returns the bytes of live heap memory after garbage collection.
func heap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // items in a sync.Pool survive one collection
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// The command behind a large one that waits for room is accepted as soon as that one's caller leaves.
func TestSmallRequestIsAcceptedWhenTheLargeOneLeaves(t *testing.T) {
	for name, send := range map[string]func(*rig, context.Context, fdengine.Command) error{
		"Do":     (*rig).Do,
		"Submit": func(r *rig, ctx context.Context, cmd fdengine.Command) error { return r.Submit(ctx, cmd, &outcomes{}) },
	} {
		bubble(t, setup{Engine: fdengine.Options{WindowBytes: 50, QueueBytes: 50}}, func(t *testing.T, r *rig) {
			r.together(func() {
				submitAll(t, r, &outcomes{}, requestOfSize("first", 50))
				ctx, cancel := context.WithCancel(bg)
				time.AfterFunc(ms, cancel)
				go send(r, ctx, requestOfSize("large", 60))
				synctest.Wait()

				require.Equal(t, ms, took(func() { submitAll(t, r, &outcomes{}, requestOfSize("small", 40)) }), name)
			})
		})
	}
}
