package fdengine_test

import (
	"context"
	"errors"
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

// pair holds two rigs and is the Rerouter of both engines.
type pair struct {
	a, b *rig
	mu   struct {
		sync.Mutex
		route func(h fdengine.Hint) *fdengine.Engine
	}
}

func (p *pair) Reroute(h fdengine.Hint) *fdengine.Engine {
	p.mu.Lock()
	f := p.mu.route
	p.mu.Unlock()
	return f(h)
}

func (p *pair) set(f func(h fdengine.Hint) *fdengine.Engine) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.route = f
}

// toB routes every redirect to the second engine.
func (p *pair) toB(fdengine.Hint) *fdengine.Engine { return p.b.Engine }

// twoEngines runs f with a pair of rigs in a synctest bubble. Redirects go to the second engine
// unless f calls pair.set.
func twoEngines(t *testing.T, first, second setup, f func(t *testing.T, p *pair)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := &pair{}
		first.Engine.Rerouter, second.Engine.Rerouter = p, p
		p.a = newRig(t, first)
		pass(3 * time.Second) // give the engines different clock origins
		p.b = newRig(t, second)
		p.set(p.toB)
		defer p.a.abandon()
		defer p.b.abandon()
		f(t, p)
		for _, r := range []*rig{p.a, p.b} {
			require.NoError(t, r.Close())
			<-r.Done()
			require.NoError(t, r.leaser.Check())
			r.leaser.Close()
			require.NoError(t, r.server.Close())
		}
		checkPairCounters(t, p)
	})
}

func TestRedirectIsFollowedWithAskingPrefix(t *testing.T) {
	s := script{"m": always(scripted.Refuse("MOVED 7 b:1")), "k": always(scripted.Refuse("ASK 7 b:1"))}
	twoEngines(t, setup{Server: s.options()}, setup{}, func(t *testing.T, p *pair) {
		var hints []fdengine.Hint
		p.set(func(h fdengine.Hint) *fdengine.Engine {
			hints = append(hints, h)
			return p.b.Engine
		})
		m, k := scripted.Echo("m"), scripted.Echo("k")
		require.NoError(t, p.a.Do(bg, m), "NoRetry: it did not run")
		require.NoError(t, p.a.Do(bg, k))
		require.Equal(t, []string{"m", "k"}, []string{m.Reply, k.Reply}, "ASKING's own reply is nobody's")
		require.Equal(t, 2, k.Sends)
		require.False(t, k.Maybe)
		require.Equal(t, [][]string{{"PING"}, {"ECHO", "m"}, {"ASKING"}, {"ECHO", "k"}}, p.b.server.ConnLog(0))
		require.Equal(t, "b:1", hints[0].Addr)
		require.Equal(t, 1, p.a.server.Conns(), "a redirect is no reason to cut")
		pass(time.Second)
		sa, sb := p.a.Stats(), p.b.Stats()
		require.Equal(t, []uint64{2, 2, 0}, []uint64{sa.Accepted, sa.Moved, sa.Settled})
		require.Equal(t, []uint64{2, 2}, []uint64{sb.Accepted, sb.Settled})
	})
}

func TestRedirectWithoutRerouterIsDelivered(t *testing.T) {
	bubble(t, setup{Server: script{"m": always(scripted.Refuse("MOVED 7 b:1"))}.options()}, func(t *testing.T, r *rig) {
		var refusal *scripted.ServerError
		require.ErrorAs(t, r.Do(bg, scripted.Echo("m")), &refusal)
		require.Equal(t, 1, r.server.Conns())
	})
}

// Canceling a redirected command must free its capacity in the target engine and wake the
// submitters that are blocked there.
func TestCancelAfterRedirectFreesCapacity(t *testing.T) {
	s := script{"m": always(scripted.Refuse("MOVED 7 b:1"))}
	twoEngines(t, setup{Server: s.options()}, setup{NoStart: true, Engine: fdengine.Options{Window: 1, Queue: 1}}, func(t *testing.T, p *pair) {
		o := &outcomes{}
		require.NoError(t, p.b.Submit(bg, scripted.Echo("x"), o))
		ctx, cancel := context.WithCancel(bg)
		res := p.a.later(ctx, scripted.Echo("m"))
		pass(10 * time.Millisecond)
		y := p.b.later(bg, scripted.Echo("y"))
		synctest.Wait()
		cancel()
		failsAs(t, <-res, carry.NotSent, context.Canceled)
		pass(50 * time.Millisecond)
		require.Equal(t, 2, p.b.Stats().QueueCommands, "y was let in")
		p.b.listen()
		require.NoError(t, <-y)
		pass(time.Second)
		require.Zero(t, p.b.server.Executions("m"))
		checkPairCounters(t, p)
	})
}

// checkPairCounters requires that every command accepted by either engine was settled or moved. It
// compares sums, because a command that is canceled after a redirect is counted by its first
// engine.
func checkPairCounters(t *testing.T, p *pair) {
	t.Helper()
	a, b := p.a.Stats(), p.b.Stats()
	require.Equal(t, a.Accepted+b.Accepted, a.Settled+b.Settled+a.Moved+b.Moved, "%+v\n%+v", a, b)
	require.Zero(t, a.QueueCommands+a.InFlightCommands+b.QueueCommands+b.InFlightCommands)
}

func TestConcurrentRedirectsGetOwnReplies(t *testing.T) {
	s := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Token()[0] == 'm' {
			return scripted.Refuse("MOVED 7 b:1")
		}
		return scripted.Action{}
	}}
	twoEngines(t, setup{Server: s}, setup{}, func(t *testing.T, p *pair) {
		var wg sync.WaitGroup
		for g := range 8 {
			wg.Go(func() {
				for i := range tally.Count(40, 100) {
					c := scripted.Echo([]string{"m", "s"}[i%2] + itoa(g) + "-" + itoa(i))
					require.NoError(t, p.a.Do(bg, c))
					require.Equal(t, c.Token, c.Reply)
				}
			})
			wg.Go(func() {
				for i := range tally.Count(8, 20) {
					cs := []fdengine.Command{scripted.Echo("m" + itoa(g) + "b" + itoa(i)), scripted.Echo("s" + itoa(g) + "b" + itoa(i))}
					require.NoError(t, p.a.DoBatch(bg, cs, nil))
				}
			})
		}
		wg.Wait()
		pass(time.Second)
	})
}

func TestTimeoutSurvivesRedirect(t *testing.T) {
	s := script{"m": always(scripted.Refuse("MOVED 7 b:1"))}
	obs := &events{}
	watched := fdengine.Options{Observer: obs}
	twoEngines(t, setup{Server: s.options(), Engine: watched}, setup{NoStart: true, Engine: watched}, func(t *testing.T, p *pair) {
		m := scripted.Echo("m")
		m.Traits.Timeout = 500 * time.Millisecond
		var err error
		d := took(func() { err = p.a.Do(bg, m) })
		failsAs(t, err, carry.NotSent, fdengine.ErrTimeout)
		require.InDelta(t, 505, d.Milliseconds(), 15)
		synctest.Wait()
		require.InDelta(t, 505, obs.samples()[0].Took.Milliseconds(), 15)
	})
}

// While a slot migrates, two servers may briefly redirect to each other. The command must back off
// and eventually succeed.
func TestRedirectLoopBacksOffAndSucceeds(t *testing.T) {
	o := setup{Server: script{"m": func(attempt int) scripted.Action {
		if attempt <= 10 {
			return scripted.Refuse("MOVED 7 other:1")
		}
		return scripted.Action{}
	}}.options(), Engine: fdengine.Options{Budget: -1}}
	twoEngines(t, o, o, func(t *testing.T, p *pair) {
		hops := 0
		p.set(func(fdengine.Hint) *fdengine.Engine {
			hops++
			if hops%2 == 1 {
				return p.b.Engine
			}
			return p.a.Engine
		})
		m := scripted.Echo("m")
		require.Greater(t, took(func() { require.NoError(t, p.a.Do(bg, m)) }), 100*time.Millisecond)
		require.Equal(t, 20, hops, "each server refuses it ten times")
		pass(time.Second)
	})
}

func TestRedirectsBoundedByTimeNotBudget(t *testing.T) {
	o := setup{Server: script{"m": always(scripted.Refuse("MOVED 7 other:1"))}.options(),
		Engine: fdengine.Options{MaxOutage: time.Second, Budget: -1}}
	twoEngines(t, o, o, func(t *testing.T, p *pair) {
		hops := 0
		p.set(func(fdengine.Hint) *fdengine.Engine {
			hops++
			if hops%2 == 1 {
				return p.b.Engine
			}
			return p.a.Engine
		})
		m := scripted.Echo("m")
		var err error
		require.InDelta(t, 1.3, took(func() { err = p.a.Do(bg, m) }).Seconds(), 0.5)
		var refusal *scripted.ServerError
		require.ErrorAs(t, err, &refusal)
		require.Equal(t, carry.Answered, fdengine.FateOf(err))
		require.Equal(t, hops, m.Sends)
		pass(time.Second)
	})
}

// A redirect that breaks a Stream must still reach the Rerouter, and retire the connection if the
// same engine is the target. Otherwise a client that uses only Streams would miss a failover.
func TestStreamRedirectNotifiesRerouter(t *testing.T) {
	o := setup{Server: script{"m": always(scripted.Refuse("MOVED 7 other:1"))}.options()}
	twoEngines(t, o, setup{}, func(t *testing.T, p *pair) {
		hops := 0
		p.set(func(fdengine.Hint) *fdengine.Engine { hops++; return p.a.Engine })
		require.ErrorContains(t, p.a.Stream().Do(bg, scripted.Echo("m")), "MOVED")
		require.Equal(t, 1, hops)
		require.NoError(t, p.a.Stream().Do(bg, scripted.Echo("next")))
		require.EqualValues(t, 2, p.a.Stats().Sessions)
		pass(time.Second)
	})
}

func TestBudgetSurvivesRedirect(t *testing.T) {
	a := script{"p": func(attempt int) scripted.Action {
		if attempt == 1 {
			return scripted.DropAfter()
		}
		return scripted.Refuse("MOVED 7 b:1")
	}}
	b := script{"p": always(scripted.DropAfter())}
	twoEngines(t, setup{Server: a.options()}, setup{Server: b.options()}, func(t *testing.T, p *pair) {
		c := scripted.ReplayEcho("p")
		c.Traits.Budget = 2
		failsAs(t, p.a.Do(bg, c), carry.MaybeExecuted, fdengine.ErrBudget)
		require.Equal(t, 3, p.a.server.Executions("p")+p.b.server.Executions("p"))
		pass(time.Second)
	})
}

func TestRedirectToClosedEngineIsNotSent(t *testing.T) {
	s := script{"m": always(scripted.Refuse("MOVED 7 b:1"))}
	twoEngines(t, setup{Server: s.options()}, setup{}, func(t *testing.T, p *pair) {
		require.NoError(t, p.b.Close())
		<-p.b.Done()
		failsAs(t, p.a.Do(bg, scripted.Echo("m")), carry.NotSent, fdengine.ErrClosed)
	})
}

func TestRedirectWithoutTargetIsRetried(t *testing.T) {
	s := script{"m": always(scripted.Refuse("MOVED 7 b:1"))}
	twoEngines(t, setup{Server: s.options()}, setup{}, func(t *testing.T, p *pair) {
		asked := 0
		p.set(func(fdengine.Hint) *fdengine.Engine {
			asked++
			if asked < 4 {
				return nil
			}
			return p.b.Engine
		})
		require.NoError(t, p.a.Do(bg, scripted.Echo("m")))
		require.Equal(t, 4, asked)
		require.Equal(t, 1, p.b.server.Executions("m"))
		pass(time.Second)
	})
}

func TestRerouterCrashFailsOneCommand(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		s := script{"m": always(scripted.Refuse("MOVED 7 b:1"))}
		twoEngines(t, setup{Server: s.options()}, setup{}, func(t *testing.T, p *pair) {
			p.set(func(fdengine.Hint) *fdengine.Engine { crash(); return nil })
			o := &outcomes{}
			a := scripted.Echo("a")
			m := scripted.Echo("m")
			x := scripted.ReplayEcho("x")
			p.a.together(func() { submitAll(t, p.a, o, a, m, x) })
			pass(3 * time.Second)
			ok(t, o, a, x)
			require.Error(t, settledOf(t, o, m))
			require.NoError(t, p.a.Do(bg, scripted.Echo("after")))
		})
	})
}

// The target of a redirect must drop its reference to a call once the call completes. The first
// engine reuses the call, so closing the target would otherwise fail an unrelated command.
func TestClosingTargetSparesSourceCommands(t *testing.T) {
	a := script{"m": always(scripted.Refuse("MOVED 7 b:1"))}
	b := script{"stuck": always(scripted.Stall())}
	for range 20 { // repeat, because calls are not always reused
		twoEngines(t, setup{Server: a.options()}, setup{Server: b.options()}, func(t *testing.T, p *pair) {
			require.NoError(t, p.a.Do(bg, scripted.Echo("m")))
			require.NoError(t, p.a.DoBatch(bg, []fdengine.Command{scripted.Echo("m"), scripted.Echo("m")}, nil))
			stuck := p.b.later(bg, scripted.Echo("stuck"))
			p.a.server.FreezeExec(true)
			one := p.a.later(bg, scripted.Echo("one"))
			two := make(chan error, 1)
			go func() { two <- p.a.DoBatch(bg, []fdengine.Command{scripted.Echo("x"), scripted.Echo("y")}, nil) }()
			synctest.Wait()
			_, err := p.b.shutdown(time.Second)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			failsAs(t, <-stuck, carry.MaybeExecuted, fdengine.ErrClosed)
			p.a.server.FreezeExec(false)
			require.NoError(t, <-one)
			require.NoError(t, <-two)
		})
	}
}

// After a planned failover, the old primary redirects every command and the Rerouter returns the
// same engine. The commands must be retried in order on a new connection.
func TestRedirectToSameEngineKeepsOrder(t *testing.T) {
	s := scripted.Options{Script: func(c *scripted.ServerConn, _ scripted.Request) scripted.Action {
		if c.Index() > 0 {
			return scripted.Action{}
		}
		return scripted.Refuse("MOVED 7 successor:1")
	}}
	p := &pair{}
	bubble(t, setup{Server: s, Engine: fdengine.Options{Rerouter: p}}, func(t *testing.T, r *rig) {
		p.set(func(fdengine.Hint) *fdengine.Engine { return r.Engine })
		o := &outcomes{}
		ls := echoes("l", 100, carry.NoRetry)
		r.together(func() { submitAll(t, r, o, ls...) })
		pass(time.Second)
		ok(t, o, ls...)
		require.Equal(t, tokens(ls), firstExecutions(r.server.Order(), "l"))
		require.Equal(t, 2, r.server.Conns(), "the old connection is not used again")
	})
}

func TestStreamSwitchesEngineOnlyWhenIdle(t *testing.T) {
	twoEngines(t, setup{}, setup{}, func(t *testing.T, p *pair) {
		at := p.a.Engine
		no := errors.New("nowhere")
		s := fdengine.NewStream(func(_ context.Context, cmd fdengine.Command) (*fdengine.Engine, error) {
			if cmd.(*scripted.Cmd).Token == "nowhere" {
				return nil, no
			}
			return at, nil
		})
		require.NoError(t, s.Flush(bg))
		require.NoError(t, s.Reset())
		failsAs(t, s.Do(bg, scripted.Echo("nowhere")), carry.NotSent, no)
		require.NoError(t, s.Do(bg, scripted.Echo("a")))

		o := &outcomes{}
		held, behind := scripted.Echo("held"), scripted.Echo("behind")
		p.a.together(func() {
			submitAll(t, s, o, held)
			at = p.b.Engine
			submitAll(t, s, o, behind)
		})
		require.NoError(t, s.Flush(bg))
		require.Equal(t, []string{"a", "held", "behind"}, p.a.server.Order(), "it must not overtake what is under way")
		require.NoError(t, s.Do(bg, scripted.Echo("b")))
		require.Equal(t, []string{"b"}, p.b.server.Order())
		ok(t, o, held, behind)
	})
}
