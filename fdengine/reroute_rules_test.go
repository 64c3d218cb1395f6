package fdengine_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// redirects is a server that redirects every token that begins with "moved".
func redirects(line string) setup {
	return setup{Server: scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if strings.HasPrefix(req.Token(), "moved") {
			return scripted.Refuse(line)
		}
		return scripted.Action{}
	}}}
}

// routeByAddr sends a redirect to the engine that its address names, "a:1" or "b:1".
func (p *pair) routeByAddr() {
	p.set(func(h fdengine.Hint) *fdengine.Engine {
		return map[string]*fdengine.Engine{"a:1": p.a.Engine, "b:1": p.b.Engine}[h.Addr]
	})
}

// A first redirect is followed at once. Redirected commands keep their order, ahead of new ones.
func TestRedirectedCommandsGoFirstAndInOrder(t *testing.T) {
	twoEngines(t, redirects("MOVED 7 b:1"), setup{Engine: fdengine.Options{Window: 1}}, func(t *testing.T, p *pair) {
		require.Zero(t, took(func() { require.NoError(t, p.a.Do(bg, scripted.Echo("moved"))) }))

		p.b.together(func() {
			submitAll(t, p.b, &outcomes{}, scripted.Echo("in flight"), scripted.Echo("new"))
			synctest.Wait()
			for _, cmd := range echoes("moved", 3, carry.NoRetry) {
				submitAll(t, p.a, &outcomes{}, cmd)
				pass(10 * ms)
			}
		})
		require.NoError(t, p.b.Flush(bg))
		require.Equal(t, []string{"moved", "in flight", "moved0", "moved1", "moved2", "new"}, p.b.server.Order())
	})
}

// connLog is a Leaser that remembers its last connection.
type connLog struct {
	*scripted.Leaser
	last *pool.Conn
}

func (l *connLog) Lease(ctx context.Context) (_ *pool.Conn, err error) {
	l.last, err = l.Leaser.Lease(ctx)
	return l.last, err
}

func TestRedirectTakesNoCommandOffItsConn(t *testing.T) {
	source, leases := redirects("MOVED 7 b:1"), &connLog{}
	source.Engine.Leaser = leases
	twoEngines(t, source, setup{}, func(t *testing.T, p *pair) {
		leases.Leaser = p.a.leaser
		require.NoError(t, errors.Join(p.a.Do(bg, scripted.Echo("a")), p.b.Do(bg, scripted.Echo("b"))))

		err := p.a.Do(bg, &scripted.Cmd{Token: "moved", Traits: fdengine.Spec{Conn: leases.last}})
		require.ErrorIs(t, err, fdengine.ErrOtherConn)
		require.ErrorIs(t, err, fdengine.ErrNotSent)
		require.Equal(t, []string{"b"}, p.b.server.Order())
	})
}

// The prefix of a redirect replaces that of the one before.
func TestSecondRedirectReplacesThePrefix(t *testing.T) {
	back := setup{Server: script{"c": always(scripted.Refuse("MOVED 7 a:1"))}.options()}
	twoEngines(t, setup{Server: script{"c": first(1, scripted.Refuse("ASK 7 b:1"))}.options()}, back, func(t *testing.T, p *pair) {
		p.routeByAddr()
		cmd := scripted.Echo("c")
		require.NoError(t, p.a.Do(bg, cmd))
		require.Equal(t, "c", cmd.Reply)
		require.Contains(t, p.b.server.ConnLog(0), []string{"ASKING"})
		require.NotContains(t, p.a.server.ConnLog(0), []string{"ASKING"})
	})
}

// A loop of redirects ends after MaxOutage, although each engine has its own clock. A timeout names it.
func TestRedirectLoopEndsOnTime(t *testing.T) {
	a := redirects("MOVED 7 b:1")
	b := redirects("MOVED 7 a:1")
	a.Engine.MaxOutage = time.Minute
	b.Engine.MaxOutage = time.Second
	twoEngines(t, a, b, func(t *testing.T, p *pair) {
		p.routeByAddr()
		lasted := took(func() { require.ErrorContains(t, p.a.Do(bg, scripted.Echo("moved")), "MOVED") })
		require.GreaterOrEqual(t, lasted, time.Second)
		require.Less(t, lasted, 2*time.Second)

		require.ErrorContains(t, p.a.Do(contextFor(t, 500*ms), scripted.Echo("moved")), "last refusal: -MOVED")
	})
}

// A redirect to the same engine makes it reconnect and retry at once. The redirect of an opaque command
// does so only if that command may be resent. Without a target, the retry waits.
func TestRedirectThatStaysWithItsEngine(t *testing.T) {
	for name, c := range map[string]struct {
		spec         fdengine.Spec
		conn         fdengine.ConnEnd
		noTarget     bool
		sends, conns int
		wait         time.Duration
	}{
		"plain":              {sends: 2, conns: 2},
		"opaque":             {spec: fdengine.Spec{Opaque: true}, sends: 1, conns: 1},
		"opaque, idempotent": {spec: fdengine.Spec{Opaque: true, Class: carry.Replay}, sends: 2, conns: 2},
		"no target":          {noTarget: true, sends: 2, conns: 1, wait: time.Second},
		"no target, retired": {noTarget: true, conn: fdengine.Retire, sends: 2, conns: 2, wait: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			verdict := fdengine.Verdict{Then: fdengine.Reroute, Ran: fdengine.RanNo, Conn: c.conn, After: time.Second}
			o := setup{Server: refusesFirst("MOVED"), Engine: fdengine.Options{Protocol: withVerdict(verdict)}}
			twoEngines(t, o, setup{}, func(t *testing.T, p *pair) {
				target := p.a.Engine
				if c.noTarget {
					target = nil
				}
				p.set(func(fdengine.Hint) *fdengine.Engine { return target })

				cmd := &scripted.Cmd{Token: "c", Traits: c.spec}
				waited := took(func() { _ = p.a.Do(bg, cmd) })
				require.Equal(t, c.wait, waited.Truncate(time.Second))
				require.Equal(t, c.sends, cmd.Sends)

				require.NoError(t, p.a.Ping(bg))
				require.Equal(t, c.conns, p.a.server.Conns())
				require.Zero(t, p.a.Stats().Moved)
			})
		})
	}
}

func TestRedirectWithoutARerouterIsNotRetried(t *testing.T) {
	bubble(t, setup{Server: refusesFirst("MOVED 7 b:1")}, func(t *testing.T, r *rig) {
		require.ErrorContains(t, r.Do(bg, scripted.Echo("c")), "MOVED")
	})
}

// A caller that cancels while its command is being redirected returns as soon as that is done. The
// command then counts at the target.
func TestCancelDuringARedirect(t *testing.T) {
	twoEngines(t, redirects("MOVED 7 b:1"), setup{NoStart: true}, func(t *testing.T, p *pair) {
		p.set(func(fdengine.Hint) *fdengine.Engine {
			time.Sleep(2 * ms)
			return p.b.Engine
		})

		within(t, 3*ms, func() { assert.ErrorIs(t, p.a.Do(contextFor(t, ms), scripted.Echo("moved")), fdengine.ErrNotSent) })
		require.EqualValues(t, 1, p.b.Stats().NotSent)
		require.Zero(t, p.a.Stats().NotSent)
	})
}

// Closing an engine does not fail a command that has left it, even if its reader is still in that batch.
func TestClosingTheSourceSparesARedirectedCommand(t *testing.T) {
	source := redirects("MOVED 7 b:1")
	source.NoStart = true
	twoEngines(t, source, setup{Server: script{"moved": always(scripted.Delay(3 * time.Second))}.options()}, func(t *testing.T, p *pair) {
		done := &outcomes{}
		moved := scripted.Echo("moved")
		submitAll(t, p.a, done, moved, &scripted.Cmd{Token: "blocks", OnDecode: func(fdengine.Reply) { time.Sleep(time.Minute) }})
		p.a.listen()
		pass(time.Second)

		require.NoError(t, p.a.Close())
		pass(time.Minute)
		ok(t, done, moved)
	})
}

// A decoder's call to another engine does not wait for ever if a redirect brings it back.
func TestRedirectToABlockedReaderIsBounded(t *testing.T) {
	quiet := setup{Engine: fdengine.Options{ReadTimeout: -1, PingEvery: -1, MaxOutage: -1}}
	twoEngines(t, redirects("MOVED 7 b:1"), quiet, func(t *testing.T, p *pair) {
		require.NoError(t, p.b.Ping(bg))
		pass(time.Second)

		var inner error
		outer := &scripted.Cmd{Token: "outer", OnDecode: func(fdengine.Reply) { inner = p.a.Do(bg, scripted.Echo("moved")) }}
		within(t, time.Minute, func() { assert.NoError(t, p.b.Do(bg, outer)) })
		failsAs(t, inner, carry.NotSent)
	})
}

// An outage from before a long idle time does not fail a redirected command before the engine has dialed.
func TestOutageStartsAgainForARedirectedCommand(t *testing.T) {
	leaser := &handoffLeaser{}
	target := setup{Server: script{"refused": always(scripted.Refuse("LOADING retry=500"))}.options()}
	target.Engine = fdengine.Options{Leaser: leaser, MaxOutage: time.Second}
	twoEngines(t, redirects("MOVED 7 b:1"), target, func(t *testing.T, p *pair) {
		leaser.Leaser = p.b.leaser
		p.b.leaser.OnLease = func(n int) error {
			if n == 1 {
				return errDown
			}
			return nil
		}
		require.Error(t, p.b.Do(contextFor(t, 400*ms), scripted.Echo("refused")))

		pass(5 * time.Second)
		leaser.lent[0].MarkHandoff()
		require.NoError(t, p.a.Do(bg, scripted.Echo("moved")))
	})
}

func TestABatchRunsABoundCommandOnlyOnItsConn(t *testing.T) {
	leases := &connLog{}
	bubble(t, setup{Engine: fdengine.Options{Leaser: leases}}, func(t *testing.T, r *rig) {
		leases.Leaser = r.leaser
		require.NoError(t, r.Do(bg, scripted.Echo("first")))
		boundTo := func(token string, conn *pool.Conn) fdengine.Command {
			return &scripted.Cmd{Token: token, Traits: fdengine.Spec{Conn: conn}}
		}

		require.NoError(t, r.Do(bg, boundTo("own", leases.last)))
		require.ErrorIs(t, r.TrySubmit(boundTo("at once", new(pool.Conn)), &outcomes{}), fdengine.ErrOtherConn)
		errs := make([]error, 3)
		require.Error(t, r.DoBatch(bg, []fdengine.Command{scripted.Echo("a"), boundTo("other", new(pool.Conn)), scripted.Echo("b")}, errs))
		require.ErrorIs(t, errs[1], fdengine.ErrOtherConn)
		require.NotContains(t, r.server.Order(), "other")
	})
}
