package redis

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

// dropsAtHello returns options for a server that decrements n at each HELLO, and closes the
// connection if n was positive.
func dropsAtHello(n *atomic.Int64) scripted.Options {
	return scripted.Options{ClientAddrs: true, OnHandshake: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Verb() == "HELLO" && n.Add(-1) >= 0 {
			return scripted.DropBefore()
		}
		return scripted.Action{}
	}}
}

// echoVia sends an ECHO through do, and returns the names of all commands on the connection that
// carried it.
func echoVia(t *testing.T, r *rig, do func(context.Context, *Cmd) error) string {
	t.Helper()
	token := fmt.Sprint("t", r.server.Arrived())
	require.NoError(t, do(bg, Echo(token)))
	for i := range r.server.Conns() {
		for _, req := range r.server.Requests(i) {
			if req.Token() == token {
				return verbs(r.server, i)
			}
		}
	}
	return ""
}

func (r *rig) doShared(ctx context.Context, cmd *Cmd) error { return r.Do(ctx, cmd) }

func (r *rig) doLent(ctx context.Context, cmd *Cmd) error {
	conn, err := r.Lend(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.Do(ctx, cmd)
}

func TestFewBrokenHandshakesCauseNoDowngrade(t *testing.T) {
	for n := range int64(4) {
		var drops atomic.Int64
		drops.Store(n)
		bubble(t, dropsAtHello(&drops), Options{}, func(t *testing.T, r *rig) {
			require.Contains(t, echoVia(t, r, r.doShared), "HELLO CLIENT")
			// The server has now answered CLIENT ID, so even 7 dropped handshakes must cause no
			// downgrade.
			drops.Store(7)
			r.server.CloseConns()
			require.Contains(t, echoVia(t, r, r.doShared), "HELLO CLIENT")
			require.Zero(t, r.Stats().Handshake)
		})
	}
}

func TestDowngradeIsReportedAndUndone(t *testing.T) {
	for _, seenBefore := range []bool{false, true} {
		var drops atomic.Int64
		var log lockedBuffer
		bubble(t, dropsAtHello(&drops), logTo(&log), func(t *testing.T, r *rig) {
			if seenBefore {
				require.NoError(t, r.Ping(bg))
				r.server.CloseConns()
			}
			drops.Store(1 << 30)
			require.NotContains(t, echoVia(t, r, r.doShared), "HELLO")
			require.NotContains(t, echoVia(t, r, r.doLent), "HELLO")
			held, err := r.Lend(bg)
			require.NoError(t, err)
			require.Equal(t, HandshakeStats{Downgraded: 1, Downgrades: 2}, r.Stats().Handshake)

			conns := r.server.Conns()
			time.Sleep(10 * time.Minute)
			require.Less(t, r.server.Conns()-conns, 40, "the checks back off")
			require.Equal(t, 1, strings.Count(log.text(), "connections are downgraded"))

			drops.Store(0)
			time.Sleep(time.Minute)
			require.NoError(t, held.Do(bg, Echo("x")), "a loan is not interrupted")
			held.Close()
			require.Contains(t, echoVia(t, r, r.doShared), "HELLO CLIENT")
			require.Contains(t, echoVia(t, r, r.doLent), "HELLO CLIENT")
			require.Zero(t, r.Stats().Handshake.Downgraded)
			synctest.Wait()
			require.Contains(t, log.text(), "no longer downgraded")
		})
	}
}

// A proxy that has lost its backend answers everything with an error.
func TestRefusedHandshakeStepsAreRetried(t *testing.T) {
	for name, tc := range map[string]struct {
		refuses func(verb string) bool
		wait    time.Duration
	}{
		"after a failed handshake": {func(string) bool { return true }, 0},
		"after a minute":           {func(verb string) bool { return verb == "HELLO" || verb == "CLIENT" }, 2 * time.Minute},
	} {
		so := scripted.Options{ClientAddrs: true, OnHandshake: func(c *scripted.ServerConn, req scripted.Request) scripted.Action {
			if c.Index() == 0 && tc.refuses(req.Verb()) {
				return scripted.Refuse("ERR upstream failure")
			}
			return scripted.Action{}
		}}
		bubble(t, so, Options{}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			require.Equal(t, tc.wait > 0, r.Stats().Handshake.Downgraded == 1, name)
			time.Sleep(tc.wait)
			r.server.CloseConns()
			require.Contains(t, echoVia(t, r, r.doShared), "HELLO CLIENT", name)
			require.Zero(t, r.Stats().Handshake.Downgraded, name)
		})
	}
}

func TestDeniedFenceIsADowngrade(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "u", "on", ">p", "~*", "+@all", "-client", "+client|id", "+client|info")
	c := connect(t, Options{Addr: s.Addr(), Username: "u", Password: "p"})
	conn, err := c.Lend(bg)
	require.NoError(t, err)
	require.NoError(t, conn.Do(bg, Get("k")))
	require.Zero(t, c.Stats().Handshake)
	conn.lost = dial.ErrSurplus
	conn.Close()
	require.NoError(t, c.Blocking(bg, NewCmd("BLPOP", "q", "0.01"))) // Redis 6.2 rounds a timeout of 0.001 down to 0, which means forever
	require.Equal(t, 1, c.Stats().Handshake.Downgraded)
	require.Positive(t, c.Stats().Handshake.Downgrades)
}

// The trial handshake that checks whether a downgrade is still needed must include CLIENT KILL.
// Otherwise it would succeed on a proxy that disconnects at that command, and keep undoing the
// downgrade.
func TestProxyThatDisconnectsAtKillStaysUsable(t *testing.T) {
	var lost atomic.Bool
	so := scripted.Options{
		ClientAddrs: true,
		OnHandshake: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
			return scripted.Action{DropBefore: req.Verb() == "CLIENT" && req.Token() == "KILL"}
		},
		Script: func(*scripted.ServerConn, scripted.Request) scripted.Action {
			// The first command gets no reply, so the client times out, redials and sends CLIENT
			// KILL.
			return scripted.Action{Mute: !lost.Swap(true)}
		},
	}
	bubble(t, so, Options{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		require.NoError(t, r.Do(bg, Echo("replayed")))
		require.Equal(t, 1, r.Stats().Handshake.Downgraded)
	})
}
