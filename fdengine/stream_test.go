package fdengine_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestStreamKeepsOrderAcrossCuts(t *testing.T) {
	s := script{}
	for _, tok := range []string{"s17", "n18", "s55", "s80"} {
		s[tok] = first(1, scripted.DropAfter())
	}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		st, o := r.Stream(), &outcomes{}
		cs := echoes("s", 100, carry.Replay)
		noise := echoes("n", 100, carry.Replay)
		for i := range cs {
			cs[i].Traits.Budget, noise[i].Traits.Budget = 9, 9
		}
		for i := range cs {
			submitAll(t, st, o, cs[i])
			submitAll(t, r, o, noise[i])
		}
		require.NoError(t, st.Flush(bg))
		pass(5 * time.Second)
		ok(t, o, cs...)
		ok(t, o, noise...)
		require.Equal(t, 5, r.server.Conns())
		require.Equal(t, tokens(cs), firstExecutions(r.server.Order(), "s"))
		for i := range r.server.Conns() {
			require.IsNonDecreasing(t, numbers(r.server.ConnTokens(i), "s"), "connection %d", i)
		}
	})
}

// firstExecutions returns the tokens in order that start with the one-letter prefix, keeping only
// the first occurrence of each.
func firstExecutions(order []string, prefix string) (out []string) {
	seen := map[string]bool{}
	for _, tok := range order {
		if tok[:1] == prefix && !seen[tok] {
			seen[tok] = true
			out = append(out, tok)
		}
	}
	return out
}

// numbers returns the numeric suffixes of the tokens that start with the one-letter prefix.
func numbers(tokens []string, prefix string) (out []int) {
	for _, tok := range tokens {
		if tok[:1] == prefix {
			n := 0
			for _, d := range tok[1:] {
				n = 10*n + int(d-'0')
			}
			out = append(out, n)
		}
	}
	return out
}

func TestFailureBreaksOnlyItsStream(t *testing.T) {
	bubble(t, setup{Server: script{"b": always(scripted.DropAfter())}.options()}, func(t *testing.T, r *rig) {
		st := r.Stream()
		other := r.Stream()
		o := &outcomes{}
		a, b := scripted.ReplayEcho("a"), scripted.Echo("b")
		c, d := scripted.ReplayEcho("c"), scripted.Echo("d")
		x, y := scripted.ReplayEcho("x"), scripted.ReplayEcho("y")
		r.together(func() {
			submitAll(t, st, o, a, b, c)
			submitAll(t, other, o, x)
			submitAll(t, r, o, y)
			submitAll(t, st, o, d)
		})
		pass(2 * time.Second)
		ok(t, o, a, x, y)
		failed(t, o, b, carry.MaybeExecuted, fdengine.ErrMaybeExecuted)
		failed(t, o, c, carry.MaybeExecuted, fdengine.ErrStreamBroken)
		failed(t, o, d, carry.MaybeExecuted)
		require.Zero(t, r.server.Executions("c")+r.server.Executions("d"), "nothing after the gap")
		require.ErrorIs(t, st.Flush(bg), fdengine.ErrStreamBroken)
		require.NoError(t, other.Flush(bg))

		late := scripted.Echo("late")
		failsAs(t, st.Do(bg, late), carry.NotSent, fdengine.ErrStreamBroken, fdengine.ErrNotSent)
		failsAs(t, st.Submit(bg, late, o), carry.NotSent, fdengine.ErrStreamBroken)
		failsAs(t, st.TrySubmit(late, o), carry.NotSent, fdengine.ErrStreamBroken)
		require.NoError(t, st.Reset())
		require.NoError(t, st.Do(bg, late))
		require.NoError(t, st.Flush(bg))
	})
}

// Canceling a command that may have run and is waiting for a retry must break its Stream
// immediately. No later event would do so, and the following commands would wait forever.
func TestCancelOfMaybeExecutedBreaksStream(t *testing.T) {
	bubble(t, setup{Server: script{"a": always(scripted.DropAfter())}.options()}, func(t *testing.T, r *rig) {
		down := false
		r.leaser.OnLease = func(int) error {
			if down {
				return errors.New("down")
			}
			return nil
		}
		require.NoError(t, r.Ping(bg))
		synctest.Wait()
		down = true
		st, o := r.Stream(), &outcomes{}
		ctx, cancel := context.WithCancel(bg)
		var canceled error
		go func() { canceled = st.Do(ctx, scripted.ReplayEcho("a")) }()
		synctest.Wait()
		b := scripted.ReplayEcho("b")
		submitAll(t, st, o, b)
		pass(500 * time.Millisecond)
		require.Zero(t, o.count())
		cancel()
		pass(20 * time.Millisecond)
		failsAs(t, canceled, carry.MaybeExecuted, context.Canceled, fdengine.ErrMaybeExecuted)
		failed(t, o, b, carry.NotSent, fdengine.ErrStreamBroken)
		within(t, time.Second, func() { require.ErrorIs(t, st.Flush(bg), fdengine.ErrStreamBroken) })
	})
}

func TestCancelBeforeWriteKeepsStream(t *testing.T) {
	bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
		st, o := r.Stream(), &outcomes{}
		a, c := scripted.Echo("a"), scripted.Echo("c")
		submitAll(t, st, o, a)
		ctx, cancel := context.WithCancel(bg)
		var canceled error
		go func() { canceled = st.Do(ctx, scripted.Echo("b")) }()
		synctest.Wait()
		submitAll(t, st, o, c)
		cancel()
		synctest.Wait()
		failsAs(t, canceled, carry.NotSent, context.Canceled, fdengine.ErrNotSent)
		r.listen()
		require.NoError(t, st.Flush(bg))
		ok(t, o, a, c)
		require.Equal(t, []string{"a", "c"}, r.server.Order())
	})
}

func TestTimeoutAndOutageBreakStream(t *testing.T) {
	t.Run("expiry", func(t *testing.T) {
		bubble(t, setup{NoStart: true}, func(t *testing.T, r *rig) {
			st, o := r.Stream(), &outcomes{}
			a := scripted.Echo("a")
			b := scripted.Echo("b")
			c := scripted.Echo("c")
			b.Traits.Timeout = 100 * time.Millisecond
			submitAll(t, st, o, a, b, c)
			pass(115 * time.Millisecond)
			failed(t, o, b, carry.NotSent, fdengine.ErrTimeout, context.DeadlineExceeded)
			failed(t, o, a, carry.NotSent, fdengine.ErrStreamBroken)
			failed(t, o, c, carry.NotSent, fdengine.ErrStreamBroken)
			r.listen()
			require.ErrorIs(t, st.Flush(bg), fdengine.ErrStreamBroken)
			require.Zero(t, r.server.Executed())
		})
	})
	t.Run("outage", func(t *testing.T) {
		bubble(t, setup{NoStart: true, Engine: fdengine.Options{MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
			st, o := r.Stream(), &outcomes{}
			a, b := scripted.Echo("a"), scripted.Echo("b")
			submitAll(t, st, o, a)
			pass(900 * time.Millisecond)
			submitAll(t, st, o, b) // b has waited only briefly, but fails with the same outage
			pass(200 * time.Millisecond)
			failed(t, o, a, carry.NotSent, fdengine.ErrUnavailable)
			failed(t, o, b, carry.NotSent, fdengine.ErrUnavailable)
		})
	})
}

func TestStreamFlushWaitsOrTimesOut(t *testing.T) {
	bubble(t, setup{Server: script{"b": always(scripted.Delay(time.Second))}.options()}, func(t *testing.T, r *rig) {
		st, o := r.Stream(), &outcomes{}
		require.NoError(t, st.Flush(bg), "nothing under way")
		submitAll(t, st, o, scripted.Echo("a"), scripted.Echo("b"))
		ctx, cancel := context.WithTimeout(bg, 100*time.Millisecond)
		defer cancel()
		start := time.Now()
		require.ErrorIs(t, st.Flush(ctx), context.DeadlineExceeded)
		require.Equal(t, 100*time.Millisecond, time.Since(start))
		require.NoError(t, st.Flush(bg))
		require.Equal(t, 2, o.count())
		require.NoError(t, st.Close())
		failsAs(t, st.Do(bg, scripted.Echo("x")), carry.NotSent, fdengine.ErrClosed)
		failsAs(t, st.Submit(bg, scripted.Echo("x"), o), carry.NotSent, fdengine.ErrClosed)
		require.NoError(t, st.Flush(bg))
	})
}

func TestStreamResetFailsOnClosedEngine(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		st := r.Stream()
		require.NoError(t, r.Close())
		require.ErrorIs(t, st.Reset(), fdengine.ErrClosed)
		failsAs(t, st.Do(bg, scripted.Echo("x")), carry.NotSent, fdengine.ErrClosed)
		require.NoError(t, st.Flush(bg))
	})
}

func TestRefusalIsDeliveredAndBreaksStream(t *testing.T) {
	for _, line := range []string{"MOVED 7 b:1", "LOADING soon", "TRYAGAIN later", "READONLY no"} {
		s := script{"a": always(scripted.Refuse(line))}
		twoEngines(t, setup{Server: s.options()}, setup{}, func(t *testing.T, p *pair) {
			st, o := p.a.Stream(), &outcomes{}
			a := scripted.ReplayEcho("a")
			b := scripted.ReplayEcho("b")
			c := scripted.ReplayEcho("c")
			p.a.together(func() { submitAll(t, st, o, a, b) })
			synctest.Wait()
			failed(t, o, a, carry.Answered)
			ok(t, o, b) // b was already written when a was refused
			failsAs(t, st.Submit(bg, c, o), carry.NotSent, fdengine.ErrStreamBroken)
			require.ErrorIs(t, st.Flush(bg), fdengine.ErrStreamBroken)
			require.Zero(t, p.b.server.Executed(), "it did not move")
			require.Zero(t, p.a.server.Executions("a"))
		})
	}
}

// A Replay command must not be retried if a later NoRetry command of its Stream may have run,
// because the two would then run out of order.
func TestStreamSkipsOutOfOrderReplay(t *testing.T) {
	bubble(t, setup{Server: script{"a": first(1, scripted.DropBefore())}.options()}, func(t *testing.T, r *rig) {
		st, o := r.Stream(), &outcomes{}
		a := scripted.ReplayEcho("a")
		b := scripted.Echo("b")
		other := scripted.ReplayEcho("other")
		r.together(func() { submitAll(t, st, o, a, b); submitAll(t, r, o, other) })
		pass(time.Second)
		failed(t, o, a, carry.MaybeExecuted, fdengine.ErrStreamBroken)
		failed(t, o, b, carry.MaybeExecuted)
		ok(t, o, other)
		require.Equal(t, []string{"other"}, r.server.Order())
		require.ErrorIs(t, st.Flush(bg), fdengine.ErrStreamBroken)
	})
}

// A command that times out or is canceled in flight must break its Stream. The server may still
// refuse it, and that reply is discarded.
func TestInFlightTimeoutOrCancelBreaksStream(t *testing.T) {
	s := script{"a": always(scripted.Action{Delay: time.Second, Refuse: "LOADING"})}
	for _, how := range []string{"timeout", "left"} {
		bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, r *rig) {
			st, o := r.Stream(), &outcomes{}
			ctx, cancel := context.WithTimeout(bg, 100*time.Millisecond)
			defer cancel()
			a := scripted.Echo("a")
			queued := scripted.Echo("queued")
			waiting := scripted.Echo("waiting")
			if how == "timeout" {
				ctx, a.Traits.Timeout = bg, 100*time.Millisecond
			}
			go func() { o.Complete(a, st.Do(ctx, a)) }()
			synctest.Wait()
			submitAll(t, st, o, queued)
			go func() { o.Complete(waiting, st.Submit(bg, waiting, o)) }()
			pass(2 * time.Second)
			failed(t, o, a, carry.MaybeExecuted, context.DeadlineExceeded)
			failed(t, o, queued, carry.NotSent, fdengine.ErrStreamBroken)
			failed(t, o, waiting, carry.NotSent, fdengine.ErrStreamBroken)
			require.Zero(t, r.server.Executed())
			require.NoError(t, r.Do(bg, scripted.Echo("other")))
		})
	}
}

// Commands that were in flight after a refused one must not be retried, even if the Stream is reset
// before the connection fails.
func TestStreamResetDoesNotReplayPastGap(t *testing.T) {
	s := script{"a": always(scripted.Refuse("READONLY")), "b": first(1, scripted.Action{Delay: 10 * time.Millisecond, DropBefore: true})}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		st, o := r.Stream(), &outcomes{}
		a := scripted.ReplayEcho("a")
		b := scripted.ReplayEcho("b")
		c := scripted.ReplayEcho("c")
		r.together(func() { submitAll(t, st, o, a, b) })
		pass(time.Millisecond)
		require.NoError(t, st.Reset())
		submitAll(t, st, o, c)
		require.NoError(t, st.Flush(bg))
		failed(t, o, b, carry.MaybeExecuted, fdengine.ErrStreamBroken)
		ok(t, o, c)
		require.Equal(t, []string{"c"}, r.server.Order())
	})
}

// The caller was told that the command may have run. If later commands ran, it would conclude that
// this one has too.
func TestCancelDuringFailedWriteBreaksStream(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		out := r.conn(0).Out()
		out.SetBuffer(1)
		out.Freeze()
		s := r.Stream()
		ctx, cancel := context.WithTimeout(bg, time.Millisecond)
		defer cancel()
		failsAs(t, s.Do(ctx, scripted.Echo("gap")), carry.MaybeExecuted, context.DeadlineExceeded)
		require.NoError(t, r.conn(0).Reset())
		pass(time.Second)
		failsAs(t, s.Do(bg, scripted.Echo("after")), carry.NotSent, fdengine.ErrStreamBroken)
		require.Zero(t, r.server.Executions("gap")+r.server.Executions("after"))
	})
}

// doubting is a command whose decoder reports that its outcome is unknown.
type doubting struct{ *scripted.Cmd }

func (doubting) DecodeReply(fdengine.Reply) error {
	return &fdengine.CallError{Fate: carry.MaybeExecuted, Cause: errors.New("not my reply")}
}

// A Stream breaks after any outcome that its caller cannot know, and not after an ordinary error.
func TestUnknownOutcomeBreaksStream(t *testing.T) {
	s := script{
		"large": always(scripted.Action{Delay: time.Millisecond, Reply: scripted.AppendBulk(nil, string(make([]byte, 5000)))}),
		"slow":  always(scripted.Delay(time.Second)),
		"doubt": always(scripted.Delay(time.Millisecond)),
		"error": always(scripted.Action{Delay: time.Millisecond, Refuse: "ERR no"}),
		"again": func(attempt int) scripted.Action {
			return []scripted.Action{{Delay: time.Millisecond, DropAfter: true}, scripted.Refuse("ERR no")}[attempt-1]
		},
	}
	for name, tc := range map[string]struct {
		cmd    fdengine.Command
		breaks bool
	}{
		"oversized reply":          {scripted.Echo("large"), true},
		"decoder in doubt":         {doubting{scripted.Echo("doubt")}, true},
		"canceled after the write": {scripted.Echo("slow"), true},
		"error reply to a replay":  {scripted.ReplayEcho("again"), true},
		"error reply":              {scripted.Echo("error"), false},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Window: 1, MaxReply: 4096}}, func(t *testing.T, r *rig) {
				st := r.Stream()
				o := &outcomes{}
				next := scripted.Echo("next")
				ctx, cancel := context.WithTimeout(bg, 500*time.Millisecond)
				defer cancel()
				go func() { o.Complete(tc.cmd, st.Do(ctx, tc.cmd)) }()
				synctest.Wait()
				submitAll(t, st, o, next)
				pass(2 * time.Second)
				require.Error(t, settledOf(t, o, tc.cmd))
				if !tc.breaks {
					ok(t, o, next)
					return
				}
				require.Zero(t, r.server.Executions("next"))
				failed(t, o, next, carry.NotSent, fdengine.ErrStreamBroken)
				require.ErrorIs(t, st.Flush(bg), fdengine.ErrStreamBroken)
			})
		})
	}
}
