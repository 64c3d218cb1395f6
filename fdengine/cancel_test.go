package fdengine_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// later calls Do in a new goroutine and returns a channel that receives the result.
func (r *rig) later(ctx context.Context, c fdengine.Command) <-chan error {
	done := make(chan error, 1)
	go func() { done <- r.Do(ctx, c) }()
	return done
}

func TestContextCancelsUnsentCommand(t *testing.T) {
	t.Run("already canceled", func(t *testing.T) {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			ctx, cancel := context.WithCancel(bg)
			cancel()
			c := scripted.Echo("c")
			failsAs(t, r.Do(ctx, c), carry.NotSent, context.Canceled, fdengine.ErrNotSent)
			failsAs(t, r.Submit(ctx, c, &outcomes{}), carry.NotSent, context.Canceled)
			require.Zero(t, c.Encodes)
			pass(time.Second)
			require.Zero(t, r.server.Conns())
		})
	})
	t.Run("waiting for room", func(t *testing.T) {
		bubble(t, setup{NoStart: true, Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
			o := &outcomes{}
			submitAll(t, r, o, echoes("c", 2, carry.NoRetry)...)
			ctx, cancel := context.WithTimeout(bg, 100*time.Millisecond)
			defer cancel()
			d := took(func() {
				failsAs(t, r.Do(ctx, scripted.Echo("x")), carry.NotSent, context.DeadlineExceeded, fdengine.ErrNotSent)
			})
			require.Equal(t, 100*time.Millisecond, d)
			require.Equal(t, uint64(2), r.Stats().Accepted)
			require.Equal(t, uint64(1), r.Stats().Rejected)
		})
	})
	t.Run("queued without a connection", func(t *testing.T) {
		bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
			ctx, cancel := context.WithCancel(bg)
			res := r.later(ctx, scripted.Echo("x"))
			synctest.Wait()
			cancel()
			failsAs(t, <-res, carry.NotSent, context.Canceled)
			r.listen()
			require.NoError(t, r.Do(bg, scripted.Echo("y")))
			require.Equal(t, []string{"y"}, r.server.Order())
		})
	})
	t.Run("queued behind a full window", func(t *testing.T) {
		s := script{"a": always(scripted.Delay(time.Second))}
		bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Window: 1}}, func(t *testing.T, r *rig) {
			ctx, cancel := context.WithCancel(bg)
			a := r.later(bg, scripted.Echo("a"))
			synctest.Wait()
			x := r.later(ctx, scripted.Echo("x"))
			synctest.Wait()
			cancel()
			failsAs(t, <-x, carry.NotSent, context.Canceled)
			require.NoError(t, <-a)
			pass(time.Second)
			require.Zero(t, r.server.Executions("x"))
		})
	})
}

func TestContextBoundsWaitDuringOutage(t *testing.T) {
	for name, dial := range map[string]func(int, *memnet.Conn, *memnet.Conn) error{
		"refused":    nil,
		"black hole": func(int, *memnet.Conn, *memnet.Conn) error { return memnet.ErrBlackHole },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, setup{NoStart: true, OnDial: dial}, func(t *testing.T, r *rig) {
				ctx, cancel := context.WithTimeout(bg, 200*time.Millisecond)
				defer cancel()
				d := took(func() { failsAs(t, r.Do(ctx, scripted.Echo("x")), carry.NotSent, context.DeadlineExceeded) })
				require.LessOrEqual(t, d, 300*time.Millisecond)
			})
		})
	}
}

func TestReplyToCanceledCallIsDiscarded(t *testing.T) {
	s := scripted.Options{Script: func(*scripted.ServerConn, scripted.Request) scripted.Action {
		return scripted.Delay(100 * time.Millisecond)
	}}
	bubble(t, setup{Server: s}, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithTimeout(bg, 10*time.Millisecond)
		defer cancel()
		t1 := scripted.Echo("t1")
		t2 := scripted.Echo("t2")
		t3 := scripted.Echo("t3")
		failsAs(t, r.Do(ctx, t1), carry.MaybeExecuted, context.DeadlineExceeded, fdengine.ErrMaybeExecuted)
		require.NoError(t, r.Do(bg, t2))
		require.NoError(t, r.Do(bg, t3))
		require.Equal(t, []string{"t2", "t3"}, []string{t2.Reply, t3.Reply})
		require.Zero(t, t1.Decodes)
		require.Equal(t, 1, r.server.Conns(), "the connection lives")
	})
}

// blockFor blocks for d. Unlike pass it does not call synctest.Wait, so any goroutine may use it.
func blockFor(d time.Duration) { <-time.After(d) }

func TestCancelRacingDecodeReleasesCommand(t *testing.T) {
	server, addr, err := scripted.ListenTCP(scripted.Options{})
	require.NoError(t, err)
	defer server.Close()
	leaser := scripted.NewLeaser(func(ctx context.Context) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	})
	defer leaser.Close()
	e, err := fdengine.New(fdengine.Options{Protocol: scripted.NewProtocol, Leaser: leaser})
	require.NoError(t, err)
	var wg sync.WaitGroup
	var canceled, answered sync.Map
	calls := tally.Count(150, 1250)
	for g := range 8 {
		wg.Go(func() {
			for i := range calls {
				c := scripted.Echo(fmt.Sprintf("t%d-%d", g, i))
				ctx, cancel := context.WithCancel(bg)
				if i%4 > 0 {
					go cancel()
				}
				err := e.Do(ctx, c)
				cancel()
				// This write is a data race if the engine still uses c.
				c.Decodes = c.Decodes + 1
				c.Reply = "mine"
				c.Raw = "mine"
				if err == nil {
					answered.Store(c, true)
				} else {
					canceled.Store(c, true)
				}
			}
		})
	}
	wg.Wait()
	require.NoError(t, e.Close())
	<-e.Done()
	n := 0
	for _, m := range []*sync.Map{&canceled, &answered} {
		m.Range(func(k, _ any) bool { n++; require.Equal(t, "mine", k.(*scripted.Cmd).Reply); return true })
	}
	require.Equal(t, 8*calls, n)
	s := e.Stats()
	require.Equal(t, s.Accepted, s.Settled)
}

func TestCancelDuringDecodeReturnsResult(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithCancel(bg)
		c := scripted.Echo("c")
		c.OnDecode = func(fdengine.Reply) {
			cancel()
			blockFor(time.Second) // simulates a slow decoder
		}
		d := took(func() { require.NoError(t, r.Do(ctx, c)) })
		require.Equal(t, time.Second, d)
		require.Equal(t, "c", c.Reply)

		ctx, cancel = context.WithCancel(bg)
		defer cancel()
		behind, errs := scripted.Echo("behind"), make([]error, 2)
		d = took(func() { _ = r.DoBatch(ctx, []fdengine.Command{c, behind}, errs) })
		require.Equal(t, time.Second, d)
		require.NoError(t, errs[0])
		failsAs(t, errs[1], carry.MaybeExecuted, context.Canceled)
	})
}

func TestDeadlineExpiresDuringOutage(t *testing.T) {
	drop := script{"b": always(scripted.DropAfter())}
	bubble(t, setup{Server: drop.options()}, func(t *testing.T, r *rig) {
		up := true
		r.leaser.OnLease = func(int) error {
			if up {
				return nil
			}
			return errDown
		}
		require.NoError(t, r.Ping(bg))
		synctest.Wait()
		up = false
		o := &outcomes{}
		b := scripted.ReplayEcho("b")
		b.Traits.Timeout = 100 * time.Millisecond
		x := scripted.Echo("x")
		ctx, cancel := context.WithTimeout(bg, 50*time.Millisecond)
		defer cancel()
		submitAll(t, r, o, b)
		pass(10 * time.Millisecond)
		require.NoError(t, r.Submit(ctx, x, o))
		pass(300 * time.Millisecond)
		failed(t, o, x, carry.NotSent, context.DeadlineExceeded, fdengine.ErrTimeout)
		failed(t, o, b, carry.MaybeExecuted, context.DeadlineExceeded, fdengine.ErrTimeout)
		up = true
		y := scripted.Echo("y")
		require.NoError(t, r.Do(bg, y))
		pass(time.Second)
		require.Equal(t, []string{"b", "y"}, r.server.Order())
	})
}

func TestRequeuedCommandKeepsItsFate(t *testing.T) {
	for _, how := range []string{"cancel", "timeout", "close", "outage"} {
		t.Run(how, func(t *testing.T) {
			s := script{"a": always(scripted.DropAfter())}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
				require.NoError(t, r.Ping(bg))
				synctest.Wait()
				r.leaser.OnLease = func(int) error { return errors.New("down") }
				a, q := scripted.ReplayEcho("a"), scripted.ReplayEcho("q")
				if how == "timeout" {
					a.Traits.Timeout = 500 * time.Millisecond
					q.Traits.Timeout = 500 * time.Millisecond
				}
				ctx, cancel := context.WithCancel(bg)
				defer cancel()
				ra := r.later(ctx, a)
				pass(50 * time.Millisecond)
				rq := r.later(ctx, q)
				pass(50 * time.Millisecond)
				class := map[string]error{"cancel": context.Canceled, "timeout": fdengine.ErrTimeout,
					"close": fdengine.ErrClosed, "outage": fdengine.ErrUnavailable}[how]
				switch how {
				case "cancel":
					cancel()
				case "close":
					require.NoError(t, r.Close())
				}
				ea, eq := <-ra, <-rq
				failsAs(t, ea, carry.MaybeExecuted, class, fdengine.ErrMaybeExecuted)
				failsAs(t, eq, carry.NotSent, class, fdengine.ErrNotSent)
				var ce *fdengine.CallError
				require.ErrorAs(t, ea, &ce)
				require.Equal(t, 1, ce.Sends)
			})
		})
	}
}

// slowErrContext is a context whose Err takes a second once it is done.
type slowErrContext struct{ context.Context }

func (c slowErrContext) Err() error {
	err := c.Context.Err()
	if err != nil {
		time.Sleep(time.Second)
	}
	return err
}

// A caller that is about to cancel when its reply arrives gets that reply.
func TestReplyMayOvertakeACancel(t *testing.T) {
	bubble(t, slowEcho(), func(t *testing.T, r *rig) {
		within(t, time.Minute, func() { assert.NoError(t, r.Do(slowErrContext{contextFor(t, ms)}, scripted.Echo("slow"))) })
	})
}
