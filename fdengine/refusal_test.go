package fdengine_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestRefusalsDoNotStallOtherCommands(t *testing.T) {
	s := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Token()[0] == 'l' && req.Attempt < 6 {
			return scripted.Refuse("LOADING retry=500")
		}
		return scripted.Action{}
	}}
	bubble(t, setup{Server: s, Engine: fdengine.Options{Budget: -1}}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		ls := echoes("l", 500, carry.NoRetry)
		h := scripted.Echo("h")
		r.together(func() {
			submitAll(t, r, o, ls...)
			submitAll(t, r, o, h)
		})
		synctest.Wait()
		ok(t, o, h)
		d := took(func() { require.NoError(t, r.Do(bg, scripted.Echo("i"))) })
		require.Less(t, d, 10*time.Millisecond)
		require.Equal(t, 500, r.Stats().QueueCommands, "those that wait are counted")
		pass(4 * time.Second)
		ok(t, o, ls...)
		for _, l := range ls {
			require.Equal(t, 1, r.server.Executions(l.Token))
			require.Equal(t, 6, l.Sends)
			require.False(t, l.Maybe)
		}
		require.Equal(t, tokens(ls), firstExecutions(r.server.Order(), "l"), "in the order they came")
	})
}

func TestRefusalsAreRetriedUntilMaxOutage(t *testing.T) {
	for most, want := range map[time.Duration]time.Duration{0: 30 * time.Second, time.Second: time.Second} {
		s := script{"l": always(scripted.Refuse("LOADING retry=100"))}
		bubble(t, setup{Server: s.options(), Engine: fdengine.Options{MaxOutage: most}}, func(t *testing.T, r *rig) {
			c := scripted.Echo("l")
			var err error
			require.InDelta(t, want.Seconds(), took(func() { err = r.Do(bg, c) }).Seconds(), 0.2)
			var refusal *scripted.ServerError
			require.ErrorAs(t, err, &refusal)
			failsAs(t, err, carry.Answered)
			require.Zero(t, r.server.Executed())
			pass(time.Second)
			require.Equal(t, uint64(c.Sends-1), r.Stats().Refusals)
		})
	}
}

func TestRefusalBackoffGrowsAndObeysServer(t *testing.T) {
	var at []time.Time
	s := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		at = append(at, req.At)
		switch {
		case req.Token() == "word" && req.Attempt == 1:
			return scripted.Refuse("LOADING retry=700")
		case req.Token() == "own" && req.Attempt <= 32: // about 5 s
			return scripted.Refuse("LOADING")
		}
		return scripted.Action{}
	}}
	o := fdengine.Options{BackoffMin: 20 * time.Millisecond, BackoffMax: 400 * time.Millisecond}
	bubble(t, setup{Server: s, Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("word")))
		require.InDelta(t, 705, at[1].Sub(at[0]).Milliseconds(), 10)
		at = nil
		require.NoError(t, r.Do(bg, scripted.Echo("own")))
		for i := range len(at) - 1 {
			gap := at[i+1].Sub(at[i])
			require.GreaterOrEqual(t, gap, 10*time.Millisecond, "never a circle without pause")
			require.LessOrEqual(t, gap, 425*time.Millisecond)
		}
		require.Greater(t, at[32].Sub(at[0]), 32*100*time.Millisecond)
	})
}

func TestCancelDuringBackoffStopsRetries(t *testing.T) {
	s := script{"l": always(scripted.Refuse("LOADING retry=1000")), "g": first(1, scripted.Action{Delay: 50 * time.Millisecond, Refuse: "LOADING"})}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		for token, wait := range map[string]time.Duration{"l": 100 * time.Millisecond, "g": 20 * time.Millisecond} {
			ctx, cancel := context.WithTimeout(bg, wait)
			fate := carry.NotSent
			if token == "g" {
				fate = carry.MaybeExecuted // the refusal arrives only after the deadline
			}
			failsAs(t, r.Do(ctx, scripted.Echo(token)), fate, context.DeadlineExceeded)
			cancel()
			pass(3 * time.Second)
			require.Zero(t, r.server.Executions(token))
			n := 0
			for _, tok := range r.server.ConnTokens(0) {
				if tok == token {
					n++
				}
			}
			require.Equal(t, 1, n, "no second send")
		}
		require.Equal(t, 1, r.server.Conns())
	})
}

func TestReadOnlyRefusalRetiresConnOnce(t *testing.T) {
	s := scripted.Options{Script: func(c *scripted.ServerConn, req scripted.Request) scripted.Action {
		if c.Index() == 0 && req.Token()[0] == 'w' {
			return scripted.Refuse("READONLY You can't write against a read only replica.")
		}
		return scripted.Action{}
	}}
	bubble(t, setup{Server: s}, func(t *testing.T, r *rig) {
		o := &outcomes{}
		ws, rs := echoes("w", 100, carry.NoRetry), echoes("r", 100, carry.NoRetry)
		r.together(func() {
			for i := range ws {
				submitAll(t, r, o, ws[i], rs[i])
			}
		})
		pass(2 * time.Second)
		ok(t, o, ws...)
		ok(t, o, rs...)
		for _, c := range append(ws, rs...) {
			require.Equal(t, 1, r.server.Executions(c.Token))
		}
		require.Subset(t, r.server.ConnTokens(0), tokens(rs))
		require.Equal(t, 2, r.server.Conns())
		require.Equal(t, uint64(1), r.Stats().Retired)
		require.Zero(t, r.Stats().Cuts)
		require.Len(t, r.leaser.Reasons(), 1)
		require.Equal(t, 1, r.leaser.Counts().Removes)
		require.Zero(t, r.leaser.Counts().Puts)
	})
}

func TestRefusalKeepsEarlierMaybeExecuted(t *testing.T) {
	s := script{"a": func(n int) scripted.Action {
		if n == 1 {
			return scripted.DropAfter()
		}
		return scripted.Refuse("ERR no")
	}, "b": func(n int) scripted.Action {
		if n == 1 {
			return scripted.DropAfter()
		}
		return scripted.Refuse("LOADING retry=60000")
	}}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		err := r.Do(bg, scripted.ReplayEcho("a"))
		failsAs(t, err, carry.MaybeExecuted, fdengine.ErrMaybeExecuted)
		var refusal *scripted.ServerError
		require.ErrorAs(t, err, &refusal, "with the server's word as the cause")
		b := scripted.ReplayEcho("b")
		b.Traits.Timeout = time.Second
		failsAs(t, r.Do(bg, b), carry.MaybeExecuted, fdengine.ErrTimeout)
	})
}

func TestRanMaybeRetryNeedsReplayAndBudget(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		judge := func([]byte, bool) fdengine.Verdict {
			return fdengine.Verdict{Then: fdengine.RetryHere, After: time.Millisecond}
		}
		n := &scripted.JudgingCmd{Cmd: *scripted.Echo("n"), Judge: judge}
		require.NoError(t, r.Do(bg, n), "NoRetry: the reply is the answer")
		require.Equal(t, 1, r.server.Executions("n"))
		p := &scripted.JudgingCmd{Cmd: *scripted.ReplayEcho("p"), Judge: judge}
		p.Traits.Budget = 2
		require.NoError(t, r.Do(bg, p))
		require.Equal(t, 3, r.server.Executions("p"))
		require.Equal(t, 3, p.Sends)
		require.True(t, p.Maybe)
	})
}

func TestCommandVerdictOverridesProtocol(t *testing.T) {
	bubble(t, setup{Server: script{"j": always(scripted.Refuse("READONLY no"))}.options()}, func(t *testing.T, r *rig) {
		asked := 0
		j := &scripted.JudgingCmd{Cmd: *scripted.Echo("j"), Judge: func(frames []byte, maybe bool) fdengine.Verdict {
			asked++
			require.Equal(t, "-READONLY no\r\n", string(frames))
			require.False(t, maybe)
			return fdengine.Verdict{}
		}}
		require.Error(t, r.Do(bg, j))
		require.Equal(t, 1, asked)
		require.NoError(t, r.Do(bg, scripted.Echo("x")))
		require.Equal(t, 1, r.server.Conns(), "not retired")
	})
}

// A retry delay requested by the server is capped at one minute. A longer one would hold queue
// capacity for days, or overflow and cause retries without any delay.
func TestServerRetryDelayIsCapped(t *testing.T) {
	for _, line := range []string{"LOADING retry=86400000", "LOADING retry=9223372036854"} {
		bubble(t, setup{Server: script{"a": first(1, scripted.Refuse(line))}.options()}, func(t *testing.T, r *rig) {
			start, a := time.Now(), scripted.Echo("a")
			require.NoError(t, r.Do(bg, a))
			require.GreaterOrEqual(t, time.Since(start), 59*time.Second, line)
			require.Less(t, time.Since(start), 62*time.Second, line)
			require.Equal(t, 2, a.Sends)
		})
	}
}

// If a command is canceled or the engine is closed while Verdict is requesting a retry or a
// redirect, the command fails as NotSent and is not retried.
func TestCancelOrCloseDuringVerdictStopsRetry(t *testing.T) {
	for _, then := range []fdengine.Then{fdengine.RetryHere, fdengine.Reroute} {
		for what, class := range map[string]error{"leaves": context.Canceled, "closes": fdengine.ErrClosed} {
			o := fdengine.Options{Rerouter: &pair{}}
			o.Rerouter.(*pair).set(func(fdengine.Hint) *fdengine.Engine { return nil })
			bubble(t, setup{Server: script{"a": always(scripted.Refuse("LOADING"))}.options(), Engine: o}, func(t *testing.T, r *rig) {
				in, free := make(chan struct{}), make(chan struct{})
				a := &scripted.JudgingCmd{Cmd: *scripted.Echo("a"), Judge: func([]byte, bool) fdengine.Verdict {
					close(in)
					<-free
					return fdengine.Verdict{Then: then, Ran: fdengine.RanNo}
				}}
				ctx, cancel := context.WithCancel(bg)
				defer cancel()
				res := r.later(ctx, a)
				<-in
				if what == "leaves" {
					cancel()
				} else {
					require.NoError(t, r.Close())
				}
				synctest.Wait()
				close(free)
				failsAs(t, <-res, carry.NotSent, class, fdengine.ErrNotSent)
				require.Zero(t, a.Decodes)
			})
		}
	}
}

// The refusal of an Opaque command must not retire the shared connection, because a script can
// return any error text, including READONLY.
func TestOpaqueRefusalKeepsConnection(t *testing.T) {
	for _, class := range []carry.Class{carry.NoRetry, carry.Replay} {
		bubble(t, setup{Server: script{"own": always(scripted.Refuse("READONLY mine"))}.options()}, func(t *testing.T, r *rig) {
			o := &outcomes{}
			own, others := scripted.Echo("own"), echoes("c", 20, carry.NoRetry)
			own.Traits.Class, own.Traits.Opaque = class, true
			r.together(func() { submitAll(t, r, o, own); submitAll(t, r, o, others...) })
			pass(time.Second)
			ok(t, o, others...)
			err, _ := o.of(own)
			require.ErrorContains(t, err, "READONLY mine")
			require.Equal(t, 1, r.server.Conns())
		})
	}
}

func TestTimeoutNamesTheLastRefusal(t *testing.T) {
	do := func(r *rig, ctx context.Context, c *scripted.Cmd) error { return r.Do(ctx, c) }
	submit := func(r *rig, ctx context.Context, c *scripted.Cmd) error {
		o := &outcomes{}
		require.NoError(r.t, r.Submit(ctx, c, o))
		pass(time.Minute)
		return settledOf(r.t, o, c)
	}
	batch := func(r *rig, ctx context.Context, c *scripted.Cmd) error {
		return r.DoBatch(ctx, []fdengine.Command{scripted.Echo("runs"), c}, nil)
	}
	refuse := scripted.Refuse("LOADING now\a retry=300")
	inFlight := scripted.Delay(2 * time.Second)

	for name, tc := range map[string]struct {
		call  func(*rig, context.Context, *scripted.Cmd) error
		third scripted.Action // the server's action from the third send on
		fate  carry.Fate
	}{
		"Do":               {do, refuse, carry.NotSent},
		"Do in flight":     {do, inFlight, carry.MaybeExecuted},
		"Submit":           {submit, refuse, carry.NotSent},
		"Submit in flight": {submit, inFlight, carry.MaybeExecuted},
		"DoBatch":          {batch, refuse, carry.MaybeExecuted},
	} {
		t.Run(name, func(t *testing.T) {
			s := script{"l": func(attempt int) scripted.Action {
				return []scripted.Action{scripted.Refuse("LOADING at first retry=300"), refuse, tc.third}[min(attempt, 3)-1]
			}}
			bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
				ctx, cancel := context.WithTimeout(bg, time.Second)
				defer cancel()
				err := tc.call(r, ctx, scripted.Echo("l"))

				failsAs(t, err, tc.fate, context.DeadlineExceeded)
				require.ErrorContains(t, err, `LOADING now\a retry=300`)
				require.NotErrorAs(t, err, new(*scripted.ServerError))
				var failure *fdengine.CallError
				require.ErrorAs(t, err, &failure)
				require.Equal(t, context.DeadlineExceeded, failure.Cause)
				require.NotContains(t, failure.Refusal, "at first")
				pass(time.Minute)
			})
		})
	}
}

// A command's own verdict may rest on any of its replies, and the others may hold data.
func TestTimeoutQuotesNoOtherReply(t *testing.T) {
	for replies, want := range map[string]string{"+secret\r\n-LOADING\r\n": "-LOADING", "+secret\r\n+busy\r\n": ""} {
		bubble(t, setup{Server: script{"l": always(scripted.Reply(replies))}.options()}, func(t *testing.T, r *rig) {
			c := &scripted.JudgingCmd{Judge: func([]byte, bool) fdengine.Verdict {
				return fdengine.Verdict{Then: fdengine.RetryHere, Ran: fdengine.RanNo, After: time.Minute}
			}}
			c.Token = "l"
			c.Traits = fdengine.Spec{Frames: 2, Class: carry.Replay, Timeout: time.Second}

			var failure *fdengine.CallError
			require.ErrorAs(t, r.Do(bg, c), &failure)
			require.Equal(t, want, failure.Refusal)
		})
	}
}
