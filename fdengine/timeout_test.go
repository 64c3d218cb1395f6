package fdengine_test

import (
	"context"
	"math"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

const second = time.Second

// took calls f and returns how long it ran.
func took(f func()) time.Duration {
	start := time.Now()
	f()
	return time.Since(start)
}

func TestReadTimeoutCutsConnection(t *testing.T) {
	s := script{"n": always(scripted.Delay(300 * time.Millisecond)), "p": always(scripted.Delay(300 * time.Millisecond))}
	o := fdengine.Options{ReadTimeout: 50 * time.Millisecond}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		n := scripted.Echo("n")
		var err error
		d := took(func() { err = r.Do(bg, n) })
		failsAs(t, err, carry.MaybeExecuted, fdengine.ErrMaybeExecuted)
		var ne net.Error
		require.ErrorAs(t, err, &ne)
		require.True(t, ne.Timeout())
		require.InDelta(t, 50, d.Milliseconds(), 15)
		require.Zero(t, n.Decodes)
		p := scripted.ReplayEcho("p")
		p.Traits.Budget = 2
		err = r.Do(bg, p)
		failsAs(t, err, carry.MaybeExecuted, fdengine.ErrBudget)
		var ce *fdengine.CallError
		require.ErrorAs(t, err, &ce)
		require.Equal(t, 3, ce.Sends)
		pass(5 * second)
		require.Equal(t, 1, r.server.Executions("n"))
		require.LessOrEqual(t, r.server.Executions("p"), 3)
		require.Equal(t, 4, r.leaser.Counts().Removes, "none is used again")
	})
}

func TestWritesDoNotExtendReadTimeout(t *testing.T) {
	s := script{"slow": always(scripted.Stall())}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{ReadTimeout: second}}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		c := scripted.Echo("slow")
		submitAll(t, r, o, c)
		for _, w := range echoes("w", 9, carry.NoRetry) {
			pass(100 * time.Millisecond)
			submitAll(t, r, o, w)
		}
		pass(115 * time.Millisecond)
		failed(t, o, c, carry.MaybeExecuted)
		require.Equal(t, uint64(1), r.Stats().Cuts)
	})
}

func TestPushDoesNotExtendReadTimeout(t *testing.T) {
	s := script{"slow": always(scripted.Stall())}
	pushes := 0
	o := fdengine.Options{ReadTimeout: second, OnPush: func([]byte) { pushes++ }}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		c := scripted.Echo("slow")
		submitAll(t, r, oc, c)
		synctest.Wait()
		raw := r.server.Conn(0)
		for range 9 {
			pass(100 * time.Millisecond)
			_, err := raw.NetConn().Write(scripted.PushFrame("message", "x"))
			require.NoError(t, err)
		}
		pass(115 * time.Millisecond)
		require.Equal(t, 9, pushes)
		failed(t, oc, c, carry.MaybeExecuted)
	})
}

func TestEachReplyExtendsReadTimeout(t *testing.T) {
	s := scripted.Options{Script: func(*scripted.ServerConn, scripted.Request) scripted.Action {
		return scripted.Delay(800 * time.Millisecond)
	}}
	bubble(t, setup{Server: s, Engine: fdengine.Options{ReadTimeout: second}}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		cs := echoes("c", 10, carry.NoRetry)
		submitAll(t, r, o, cs...)
		pass(9 * second)
		ok(t, o, cs...)
		require.Zero(t, r.Stats().Cuts)
	})
}

func TestTimeoutsExcludeTimeInCallbacks(t *testing.T) {
	t.Run("a completion", func(t *testing.T) {
		s := script{"b": always(scripted.Delay(800 * time.Millisecond))}
		bubble(t, setup{Server: s.options(), Engine: fdengine.Options{ReadTimeout: second}}, func(t *testing.T, r *rig) {
			a, b := scripted.Echo("a"), scripted.Echo("b")
			o := &outcomes{}
			o.then = func(cmd fdengine.Command, _ error) {
				if cmd == fdengine.Command(a) {
					time.Sleep(10 * second)
				}
			}
			r.together(func() { submitAll(t, r, o, a, b) })
			pass(12 * second)
			ok(t, o, a, b)
			require.Zero(t, r.Stats().Cuts)
		})
	})
	t.Run("a push handler", func(t *testing.T) {
		// The reply arrives after 2.9 s. The handler takes 2 s of that, so only 900 ms count
		// against ReadTimeout.
		s := script{"a": func(int) scripted.Action {
			return scripted.Action{Delay: 2900 * time.Millisecond}
		}}
		o := fdengine.Options{ReadTimeout: second, OnPush: func([]byte) { time.Sleep(2 * second) }}
		bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
			oc := &outcomes{}
			a := scripted.Echo("a")
			submitAll(t, r, oc, a)
			pass(500 * time.Millisecond)
			_, err := r.server.Conn(0).NetConn().Write(scripted.PushFrame("message", "x"))
			require.NoError(t, err)
			pass(5 * second)
			ok(t, oc, a)
			require.Zero(t, r.Stats().Cuts)
		})
	})
	t.Run("a completion during large writes", func(t *testing.T) {
		big := strings.Repeat("x", 100<<10)
		o := fdengine.Options{WriteTimeout: second, ReadTimeout: second}
		bubble(t, setup{Server: scripted.Options{ReadAhead: -1}, Engine: o}, func(t *testing.T, r *rig) {
			first := scripted.Echo("first")
			oc := &outcomes{}
			oc.then = func(cmd fdengine.Command, _ error) {
				if cmd == fdengine.Command(first) {
					time.Sleep(10 * second)
				}
			}
			submitAll(t, r, oc, first)
			synctest.Wait()
			cs := make([]*scripted.Cmd, 8) // large enough to fill the buffers in both directions
			for i := range cs {
				cs[i] = scripted.Echo(big + itoa(i))
			}
			submitAll(t, r, oc, cs...)
			pass(12 * second)
			ok(t, oc, cs...)
			require.Zero(t, r.Stats().Cuts)
		})
	})
}

// ReadTimeout must still fire for the next command if the sweeper ran while the reader was
// delivering replies.
func TestReadTimeoutFiresAfterSlowDecoder(t *testing.T) {
	s := script{"b": always(scripted.Stall())}
	o := fdengine.Options{ReadTimeout: time.Second, PingEvery: -1}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		a, b := scripted.Echo("a"), scripted.Echo("b")
		a.OnDecode = func(fdengine.Reply) { time.Sleep(1100 * time.Millisecond) }
		submitAll(t, r, oc, a, b)
		pass(5 * time.Second)
		failed(t, oc, b, carry.MaybeExecuted)
	})
}

func TestNegativeTimeoutsAreDisabled(t *testing.T) {
	s := script{"slow": always(scripted.Delay(time.Hour))}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{ReadTimeout: -1, WriteTimeout: -1, PingEvery: -1}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("slow")))
	})
}

func TestDrainWithoutReadTimeoutIsBounded(t *testing.T) {
	s := script{"ro": first(1, scripted.Refuse("READONLY retry=1")), "slow": always(scripted.Stall())}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{ReadTimeout: -1}}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		ro, slow := scripted.Echo("ro"), scripted.Echo("slow")
		r.together(func() { submitAll(t, r, o, ro, slow) })
		pass(4 * second)
		require.Zero(t, o.count())
		pass(3 * second)
		failed(t, o, slow, carry.MaybeExecuted)
		ok(t, o, ro)
		require.Equal(t, 2, r.server.Conns())
	})
}

func TestDeadlineAffectsOnlyItsCommand(t *testing.T) {
	s := script{"a": always(scripted.Delay(120 * time.Millisecond)), "c": always(scripted.Delay(300 * time.Millisecond)), "slow": always(scripted.Delay(2 * second))}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		ctx, cancel := context.WithTimeout(bg, 30*time.Millisecond)
		defer cancel()
		o := &outcomes{}
		a, b := scripted.Echo("a"), scripted.Echo("b")
		d := took(func() {
			go func() { o.Complete(a, r.Do(ctx, a)) }()
			synctest.Wait()
			require.NoError(t, r.Submit(bg, b, o))
			<-ctx.Done()
			synctest.Wait()
		})
		failed(t, o, a, carry.MaybeExecuted, context.DeadlineExceeded)
		require.Equal(t, 30*time.Millisecond, d)
		pass(200 * time.Millisecond)
		ok(t, o, b)
		require.NoError(t, r.Do(bg, scripted.Echo("c")), "no deadline is left behind")
		slow := scripted.Echo("slow")
		require.NoError(t, r.Submit(bg, slow, o))
		behind := scripted.Echo("behind")
		behind.Traits.Timeout = 50 * time.Millisecond
		d = took(func() {
			failsAs(t, r.Do(bg, behind), carry.MaybeExecuted, fdengine.ErrTimeout, context.DeadlineExceeded)
		})
		require.InDelta(t, 55, d.Milliseconds(), 10)
		pass(3 * second)
		ok(t, o, slow)
		require.Equal(t, 1, r.server.Conns())
	})
}

func TestFrozenConnIsDetectedUnderLoad(t *testing.T) {
	for name, freeze := range map[string]func(c *memnet.Conn){
		"both ways":     (*memnet.Conn).Freeze,
		"requests":      func(c *memnet.Conn) { c.Out().Freeze() },
		"requests lost": func(c *memnet.Conn) { c.Out().SwallowAt(c.Out().Accepted()) },
		"replies":       func(c *memnet.Conn) { c.In().Freeze() },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, setup{Engine: fdengine.Options{ReadTimeout: second}}, func(t *testing.T, r *rig) {
				require.NoError(t, r.Ping(bg))
				freeze(r.conn(0))
				n, p := scripted.Echo("n"), scripted.ReplayEcho("p")
				o := &outcomes{}
				submitAll(t, r, o, n, p)
				pass(1100 * time.Millisecond)
				failed(t, o, n, carry.MaybeExecuted)
				pass(2 * second)
				ok(t, o, p)
				fresh := scripted.Echo("fresh")
				require.NoError(t, r.Do(bg, fresh))
				r.conn(0).Thaw()
				pass(second)
				require.Equal(t, 1, p.Decodes, "late replies reach nobody")
				require.Zero(t, n.Decodes)
				require.NotContains(t, r.server.ConnTokens(0), "fresh")
			})
		})
	}
}

// Each of several closely spaced timeouts must fire on time: never early, and at most 5 ms late.
func TestCommandTimeoutsFireOnTime(t *testing.T) {
	bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
		start := time.Now()
		took := map[fdengine.Command]time.Duration{}
		o := &outcomes{}
		o.then = func(cmd fdengine.Command, _ error) {
			o.mu.Lock()
			defer o.mu.Unlock()
			took[cmd] = time.Since(start)
		}
		cs := echoes("c", 20, carry.NoRetry)
		for i, c := range cs {
			c.Traits.Timeout = time.Duration(50_000+3_100*i) * time.Microsecond
		}
		submitAll(t, r, o, cs...)
		pass(time.Second)
		for _, c := range cs {
			failed(t, o, c, carry.NotSent, fdengine.ErrTimeout)
			require.GreaterOrEqual(t, took[c], c.Traits.Timeout)
			require.LessOrEqual(t, took[c], c.Traits.Timeout+5*time.Millisecond)
		}
	})
}

// A command whose timeout expires while a slow decoder holds its batch must not be retried,
// although the sweeper skips the batch that the reader is processing.
func TestReplaySkipsExpiredCommand(t *testing.T) {
	bubble(t, setup{Server: script{"a": always(scripted.Action{Close: true})}.options()}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		a := scripted.Echo("a")
		b := scripted.ReplayEcho("b")
		a.OnDecode = func(fdengine.Reply) { time.Sleep(time.Second) }
		b.Traits.Timeout = 100 * time.Millisecond
		r.together(func() { submitAll(t, r, o, a, b) })
		pass(2 * time.Second)
		ok(t, o, a)
		failed(t, o, b, carry.MaybeExecuted, fdengine.ErrTimeout, context.DeadlineExceeded)
		require.Zero(t, r.server.Executions("b"))
	})
}

// A Timeout near the maximum Duration must not overflow into a deadline in the past.
func TestHugeTimeoutDoesNotOverflow(t *testing.T) {
	for _, timeout := range []time.Duration{math.MaxInt64, math.MaxInt64 - 1, 200 * 365 * 24 * time.Hour} {
		s := script{"a": always(scripted.Delay(time.Second))}
		bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
			a := scripted.Echo("a")
			a.Traits.Timeout = timeout
			require.NoError(t, r.Do(bg, a))
		})
	}
}

// A command's Timeout must still fire if it expired while the reader was processing its batch.
func TestTimeoutFiresAfterSlowDecoder(t *testing.T) {
	s := script{"b": always(scripted.Stall())}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		oc := &outcomes{}
		a, b := scripted.Echo("a"), scripted.Echo("b")
		b.Traits.Timeout = 100 * time.Millisecond
		a.OnDecode = func(fdengine.Reply) { time.Sleep(200 * time.Millisecond) }
		r.together(func() { submitAll(t, r, oc, a, b) })
		pass(300 * time.Millisecond)
		failed(t, oc, b, carry.MaybeExecuted, fdengine.ErrTimeout)
	})
}
