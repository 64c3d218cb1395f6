package fdengine_test

import (
	"context"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// shutdown calls Shutdown with a timeout of d.
func (r *rig) shutdown(d time.Duration) (fdengine.Report, error) {
	ctx, cancel := context.WithTimeout(bg, d)
	defer cancel()
	return r.Shutdown(ctx)
}

func TestShutdownTimesOutOnSilentServer(t *testing.T) {
	o := fdengine.Options{Window: 10, Queue: 10, ReadTimeout: -1}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.server.FreezeExec(true)
		oc := &outcomes{}
		cs := echoes("c", 20, carry.NoRetry)
		submitAll(t, r, oc, cs...)
		waiting := r.later(bg, scripted.Echo("waiting"))
		synctest.Wait()
		var rep fdengine.Report
		var err error
		d := took(func() { rep, err = r.shutdown(time.Second) })
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.LessOrEqual(t, d, 1200*time.Millisecond)
		failsAs(t, <-waiting, carry.NotSent, fdengine.ErrClosed)
		<-r.Done()
		for _, c := range cs[:10] {
			failed(t, oc, c, carry.MaybeExecuted, fdengine.ErrClosed)
		}
		for _, c := range cs[10:] {
			failed(t, oc, c, carry.NotSent, fdengine.ErrClosed)
		}
		require.Equal(t, fdengine.Report{NotSent: 10, MaybeExecuted: 10}, rep)
		require.Zero(t, r.net.Open(), "the server sees the end")
	})
}

func TestShutdownAndCloseWithBlockedWriter(t *testing.T) {
	for _, how := range []string{"shutdown", "close"} {
		t.Run(how, func(t *testing.T) {
			bubble(t, setup{Engine: fdengine.Options{WriteTimeout: -1, ReadTimeout: -1}}, func(t *testing.T, r *rig) {
				require.NoError(t, r.Ping(bg))
				r.server.FreezeReads(true)
				oc := &outcomes{}
				c := &scripted.Cmd{Token: "c", Args: []string{strings.Repeat("x", 1<<20)}}
				d := scripted.Echo("d")
				submitAll(t, r, oc, c, d)
				synctest.Wait()
				if how == "close" {
					require.Zero(t, took(func() { require.NoError(t, r.Close()) }))
				} else {
					_, err := r.shutdown(time.Second)
					require.ErrorIs(t, err, context.DeadlineExceeded)
				}
				<-r.Done()
				require.Equal(t, 2, oc.count())
				failed(t, oc, d, carry.NotSent, fdengine.ErrClosed)
				r.server.FreezeReads(false)
			})
		})
	}
}

func TestShutdownDrainsAcceptedCommands(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		cs := echoes("c", 1000, carry.NoRetry)
		submitAll(t, r, oc, cs...)
		before := r.Stats().Settled
		rep, err := r.shutdown(5 * time.Second)
		require.NoError(t, err)
		<-r.Done()
		ok(t, oc, cs...)
		require.Equal(t, tokens(cs), r.server.Order())
		require.LessOrEqual(t, uint64(rep.Answered), 1000-before)
		require.Zero(t, rep.NotSent+rep.MaybeExecuted)
		require.Equal(t, 1, r.leaser.Counts().Puts, "a clean end")
		require.Zero(t, r.leaser.Counts().Removes)
	})
}

func TestShutdownReportCountsOnlyPending(t *testing.T) {
	s := script{"slow": always(scripted.Delay(time.Second)), "gone": always(scripted.DropAfter())}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		for _, c := range echoes("c", 50, carry.NoRetry) {
			require.NoError(t, r.Do(bg, c))
		}
		oc := &outcomes{}
		slow, gone := scripted.Echo("slow"), scripted.Echo("gone")
		again := scripted.ReplayEcho("again")
		r.together(func() { submitAll(t, r, oc, slow, gone, again) })
		rep, err := r.shutdown(10 * time.Second)
		require.NoError(t, err)
		require.Equal(t, fdengine.Report{Answered: 2, MaybeExecuted: 1}, rep)
		ok(t, oc, slow, again)
	})
}

func TestCloseDuringReconnectKeepsFates(t *testing.T) {
	s := script{"p": always(scripted.DropAfter())}
	bubble(t, setup{Server: s.options(), OnDial: func(n int, _, _ *memnet.Conn) error {
		if n > 1 {
			return memnet.ErrBlackHole
		}
		return nil
	}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		oc := &outcomes{}
		p, q := scripted.ReplayEcho("p"), scripted.ReplayEcho("q")
		submitAll(t, r, oc, p)
		pass(2 * time.Second)
		submitAll(t, r, oc, q)
		require.Zero(t, took(func() { require.NoError(t, r.Close()) }))
		<-r.Done()
		failed(t, oc, p, carry.MaybeExecuted, fdengine.ErrClosed)
		failed(t, oc, q, carry.NotSent, fdengine.ErrClosed)
		dials := r.net.Dials()
		pass(time.Minute)
		require.Equal(t, dials, r.net.Dials())
	})
}

func TestShutdownMayDialToDrain(t *testing.T) {
	bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		cs := echoes("c", 10, carry.NoRetry)
		submitAll(t, r, oc, cs...)
		pass(300 * time.Millisecond)
		time.AfterFunc(500*time.Millisecond, r.listen)
		rep, err := r.shutdown(5 * time.Second)
		require.NoError(t, err)
		require.Equal(t, fdengine.Report{Answered: 10}, rep)
		ok(t, oc, cs...)
		failsAs(t, r.Do(bg, scripted.Echo("x")), carry.NotSent, fdengine.ErrClosed)
		<-r.Done()
	})
}

func TestShutdownTimesOutWithoutConnection(t *testing.T) {
	bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		submitAll(t, r, oc, scripted.Echo("c"))
		rep, err := r.shutdown(time.Second)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, fdengine.Report{NotSent: 1}, rep)
	})
}

func TestCloseAndShutdownAreIdempotent(t *testing.T) {
	s := script{"slow": always(scripted.Delay(time.Second))}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		slow := scripted.Echo("slow")
		submitAll(t, r, oc, slow)
		synctest.Wait()
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				rep, err := r.shutdown(5 * time.Second)
				require.NoError(t, err)
				require.Equal(t, fdengine.Report{Answered: 1}, rep)
			})
		}
		wg.Wait()
		ok(t, oc, slow)
		for range 10 {
			wg.Go(func() { require.NoError(t, r.Close()) })
		}
		wg.Wait()
		rep, err := r.shutdown(time.Second)
		require.NoError(t, err)
		require.Zero(t, rep)
		failsAs(t, r.Do(bg, slow), carry.NotSent, fdengine.ErrClosed)
		failsAs(t, r.TrySubmit(slow, oc), carry.NotSent, fdengine.ErrClosed)
		failsAs(t, r.DoBatch(bg, []fdengine.Command{slow}, nil), carry.NotSent, fdengine.ErrClosed)
		failsAs(t, r.Ping(bg), carry.NotSent, fdengine.ErrClosed)
		require.Equal(t, 1, r.leaser.Counts().Puts)
	})
}

func TestSubmitRacingCloseCompletesOrRejects(t *testing.T) {
	for round := range 30 {
		bubble(t, setup{Engine: fdengine.Options{Window: 4, Queue: 4}}, func(t *testing.T, r *rig) {
			oc := &outcomes{}
			var wg sync.WaitGroup
			var mu sync.Mutex
			accepted := 0
			for g := range 8 {
				wg.Go(func() {
					for i := range 20 {
						c := scripted.Echo(fmt.Sprintf("t%d-%d", g, i))
						if i%2 == 0 {
							if r.Submit(bg, c, oc) == nil {
								mu.Lock()
								accepted++
								mu.Unlock()
							}
						} else if err := r.Do(bg, c); err != nil {
							require.ErrorIs(t, err, fdengine.ErrClosed)
						}
					}
				})
			}
			wg.Go(func() {
				require.NoError(t, r.server.Until(bg, func() bool { return r.server.Executed() >= round }))
				require.NoError(t, r.Close())
			})
			wg.Wait()
			<-r.Done()
			require.Equal(t, accepted, oc.count())
			r.checkCounters()
		})
	}
}

func TestShutdownRejectsBlockedSubmitters(t *testing.T) {
	s := script{"slow": always(scripted.Delay(2 * time.Second))}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		submitAll(t, r, oc, scripted.Echo("slow"), scripted.Echo("queued"))
		waiting := r.later(bg, scripted.Echo("waiting"))
		synctest.Wait()
		down := make(chan error, 1)
		go func() {
			_, err := r.shutdown(10 * time.Second)
			down <- err
		}()
		synctest.Wait()
		select {
		case err := <-waiting:
			failsAs(t, err, carry.NotSent, fdengine.ErrClosed)
		default:
			t.Fatal("it waits for room that will not be given")
		}
		require.NoError(t, <-down)
		require.Equal(t, 2, oc.count())
		require.Zero(t, r.server.Executions("waiting"))
	})
}

// Shutdown must return when its last pending command, which is waiting out a backoff, is canceled.
func TestShutdownReturnsAfterCancelInBackoff(t *testing.T) {
	s := script{"a": always(scripted.Refuse("LOADING retry=50000"))}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithCancel(bg)
		canceled := make(chan error, 1)
		go func() { canceled <- r.Do(ctx, scripted.Echo("a")) }()
		synctest.Wait()
		ended := make(chan error, 1)
		go func() {
			_, err := r.Shutdown(bg)
			ended <- err
		}()
		pass(time.Second)
		require.Empty(t, ended, "something is owed")
		cancel()
		require.ErrorIs(t, <-canceled, context.Canceled)
		pass(time.Second)
		require.Len(t, ended, 1)
		require.NoError(t, <-ended)
	})
}

// Shutdown must not wait for a hanging dial once the only pending call is canceled, whether the
// cancellation comes before or after Shutdown starts.
func TestShutdownSkipsUnneededDial(t *testing.T) {
	for _, when := range []string{"left before", "left after"} {
		t.Run(when, func(t *testing.T) {
			bubble(t, setup{}, func(t *testing.T, r *rig) {
				r.leaser.DialFunc = func(ctx context.Context) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() }
				ctx, cancel := context.WithCancel(bg)
				defer cancel()
				canceled := make(chan error, 1)
				go func() { canceled <- r.Do(ctx, scripted.Echo("a")) }()
				synctest.Wait()
				if when == "left before" {
					cancel()
				}
				ended := make(chan error, 1)
				go func() {
					_, err := r.Shutdown(bg)
					ended <- err
				}()
				pass(time.Second)
				cancel()
				failsAs(t, <-canceled, carry.NotSent, context.Canceled)
				pass(time.Second)
				require.Len(t, ended, 1, "still waiting: %+v", r.Stats())
				require.NoError(t, <-ended)
			})
		})
	}
}

// While a decoder blocks the reader, Close must still fail the later commands promptly.
func TestCloseIsBoundedWithBlockedDecoder(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		free := make(chan struct{})
		o := &outcomes{}
		a := scripted.Echo("a")
		b := scripted.Echo("b")
		c := scripted.Echo("c")
		a.OnDecode = func(fdengine.Reply) { <-free }
		r.together(func() { submitAll(t, r, o, a, b) })
		synctest.Wait() // the reader is in the decoder of a
		submitAll(t, r, o, c)
		done := r.later(bg, scripted.Echo("d"))
		synctest.Wait()
		start := time.Now()
		require.NoError(t, r.Close())
		require.ErrorIs(t, <-done, fdengine.ErrClosed)
		synctest.Wait()
		require.LessOrEqual(t, time.Since(start), 110*time.Millisecond)
		failed(t, o, b, carry.MaybeExecuted, fdengine.ErrClosed)
		failed(t, o, c, carry.NotSent, fdengine.ErrClosed)
		close(free)
		<-r.Done()
		ok(t, o, a)
		require.Zero(t, b.Decodes+c.Decodes)
	})
}

// A caller recycles its answered call while the reader is still in that batch. The race detector reports a
// later look at the call.
func TestClosedEngineLeavesAnsweredCallsAlone(t *testing.T) {
	const callers = 50
	for range 10 {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			decoded, results := 0, make(chan error, callers)
			onDecode := func(fdengine.Reply) {
				decoded++
				if decoded == callers {
					_ = r.Close()
					r.Withdraw(scripted.Echo("other"))
				}
			}
			r.together(func() {
				for range callers {
					go func() { results <- r.Do(bg, &scripted.Cmd{Token: "a", OnDecode: onDecode}) }()
				}
			})

			for range callers {
				require.NoError(t, <-results)
			}
		})
	}
}

// A canceled command must stop counting as in flight when its reply exceeds MaxReply. Otherwise
// Shutdown would wait for it.
func TestShutdownAfterOversizedCanceledReply(t *testing.T) {
	s := script{"a": always(scripted.Action{Delay: 10 * time.Millisecond, Reply: scripted.AppendBulk(nil, strings.Repeat("x", 100))})}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{MaxReply: 50}}, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithTimeout(bg, time.Millisecond)
		defer cancel()
		failsAs(t, r.Do(ctx, scripted.Echo("a")), carry.MaybeExecuted)
		_, err := r.shutdown(time.Second)
		require.NoError(t, err)
	})
}

// Neither Close nor a Shutdown without commands waits for a dial.
func TestClosingInterruptsADial(t *testing.T) {
	o := setup{Engine: fdengine.Options{MaxOutage: time.Second}, OnDial: func(int, *memnet.Conn, *memnet.Conn) error { return memnet.ErrBlackHole }}
	bubble(t, o, func(t *testing.T, r *rig) {
		submitAll(t, r, &outcomes{}, scripted.Echo("c"))
		pass(ms)
		within(t, ms, func() { _ = r.Close(); <-r.Done() })
	})

	bubble(t, o, func(t *testing.T, r *rig) {
		failsAs(t, r.Do(bg, scripted.Echo("c")), carry.NotSent, fdengine.ErrUnavailable)
		pass(time.Second)
		within(t, ms, func() { _, _ = r.Shutdown(bg) })
	})
}

// A connection that Close is closing does not return to the pool, however long that takes.
func TestCloseDiscardsAnIdleConnection(t *testing.T) {
	slowClose := func(c net.Conn) net.Conn { return &hookConn{Conn: c, closing: func() { time.Sleep(time.Second) }} }
	bubble(t, setup{Wrap: slowClose}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		synctest.Wait()
		require.NoError(t, r.Close())
		<-r.Done()
		require.Zero(t, r.leaser.Counts().Puts)
	})
}

// Close has time to learn what was not written, so such a command is reported as NotSent.
func TestCloseReportsAPartlyWrittenCommandAsNotSent(t *testing.T) {
	slowClose := func(c net.Conn) net.Conn {
		return slowClosingConn{c.(*memnet.Conn)}
	}
	bubble(t, setup{Wrap: slowClose}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		pass(time.Second)
		r.conn(0).Out().Freeze()
		outcome := r.later(bg, requestOfSize("c", 2*memnet.DefaultBuffer))
		synctest.Wait()

		require.NoError(t, r.Close())
		failsAs(t, <-outcome, carry.NotSent, fdengine.ErrClosed)
	})
}

type slowClosingConn struct{ *memnet.Conn }

func (c slowClosingConn) Close() error {
	time.Sleep(10 * ms)
	return c.Conn.Close()
}

// A callback that calls Shutdown with a deadline waits until then.
func TestShutdownInACallbackWaitsForItsContext(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		var err error
		submitAll(t, r, callback{func() { _, err = r.shutdown(time.Second) }}, scripted.Echo("c"))
		<-r.Done()
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}

// Shutdown drains the resend of a pipeline even if that is still waiting for room.
func TestShutdownDrainsAResendThatWaitsForRoom(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
		results := make(chan []error, 1)
		r.together(func() {
			submitAll(t, r, &outcomes{}, echoes("other", 2, carry.NoRetry)...)
			go func() {
				results <- r.pipeline(&attempt.Pipeline{Resend: true, Each: []attempt.State{{NeedsRoom: true}}}, "a")
			}()
			synctest.Wait()
			go r.Shutdown(bg)
		})
		require.NoError(t, (<-results)[0])
	})
}

// Nothing global refers to an engine that is done.
func TestClosedEngineIsCollected(t *testing.T) {
	var engine weak.Pointer[fdengine.Engine]
	synctest.Test(t, func(t *testing.T) {
		e, err := fdengine.New(validOptions())
		require.NoError(t, err)
		engine = weak.Make(e)
		require.NoError(t, e.Close())
	})

	runtime.GC()
	require.True(t, engine.Value() == nil)
}
