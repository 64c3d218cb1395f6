package redis

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// twemproxy closes the connection when it receives HELLO, CLIENT, SELECT or SCRIPT, so the default
// handshake cannot succeed.
func TestHandshakeAdaptsToProxyThatDisconnectsOnUnknownCommands(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, "such a proxy stands for one server")
	s := start(t, testserver.RedisOptions{})
	addr := twemproxy(t, s)
	ctx := context.Background()
	for _, protocol := range []int{0, 2, 3} {
		s.Text("FLUSHALL")
		s.Text("SCRIPT", "FLUSH")
		c := connect(t, Options{Addr: addr, Protocol: protocol, ClientName: "me"})
		require.NoError(t, c.Ping(ctx))
		do(t, c, Set("k", "v"))
		got, err := do(t, c, Get("k")).Text()
		require.NoError(t, err)
		require.Equal(t, "v", got)
		for range 3 {
			_, err = c.RunScript(ctx, NewScript("return redis.call('INCR', KEYS[1])"), []string{"n"})
			require.NoError(t, err)
		}
		require.Equal(t, "3", s.Text("GET", "n"))
		dials := c.Stats().Pool.Dials
		require.LessOrEqual(t, dials, uint64(3))
		for range 3 { // later handshakes omit the unsupported commands
			conn, err := c.Lend(ctx)
			require.NoError(t, err)
			require.NoError(t, conn.Do(ctx, Get("k")))
			conn.dirty = true // forces the next Lend to dial
			conn.Close()
		}
		require.EqualValues(t, 3, c.Stats().Lent.Dials)
	}

	// What the options need is asked for.
	testserver.EscalateAfterPause(t, testserver.ShortTimeout, func(outage time.Duration) bool {
		err := connect(t, Options{Addr: addr, DB: 1, Engine: fdengine.Options{MaxOutage: outage}}).Ping(ctx)
		require.Error(t, err)
		return strings.Contains(err.Error(), "SELECT was not answered")
	})
}

func TestHandshakeOmitsCommandsThatAProxyRefuses(t *testing.T) {
	for _, words := range []string{
		"ERR unsupported command '%s'", "unsupported command '%s'", "ERR unknown command '%s'", "ERR Command %s not supported by the proxy",
		"ERR handle request, command '%s' is not allowed", "ERR invalid request: %s", "DENIED %s",
	} {
		for _, protocol := range []int{2, 3} {
			so := scripted.Options{OnHandshake: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
				if v := req.Verb(); v == "HELLO" || v == "CLIENT" {
					return scripted.Refuse(fmt.Sprintf(words, v))
				}
				return scripted.Action{}
			}}
			bubble(t, so, Options{Protocol: protocol, ClientName: "me"}, func(t *testing.T, r *rig) {
				require.NoError(t, r.Do(context.Background(), Echo("a")), words)
				r.server.CloseConns()
				require.NoError(t, r.Do(context.Background(), Echo("b")))
				require.Equal(t, 2, r.server.Conns())
				require.Equal(t, []string{"MULTI", "EXEC", "PING", "ECHO"}, strings.Fields(verbs(r.server, 1)), "the others are not asked again")
			})
		}
	}
}

// One connection lost during its handshake is no proof of a proxy. Later connections must use all
// the features that the server supports.
func TestRestartDuringHandshakeIsNotMistakenForAProxy(t *testing.T) {
	so := scripted.Options{OnHandshake: func(c *scripted.ServerConn, req scripted.Request) scripted.Action {
		switch {
		case c.Index() == 0:
			return scripted.DropBefore()
		case c.Index() == 1 && req.Verb() == "HELLO":
			return scripted.Refuse("BUSY running a script")
		}
		return scripted.Action{}
	}}
	bubble(t, so, Options{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(context.Background(), Echo("a")))
		require.Equal(t, "PING HELLO CLIENT CLIENT MULTI EXEC PING ECHO", verbs(r.server, 2))
		r.server.CloseConns()
		require.NoError(t, r.Do(context.Background(), Echo("b")))
		require.Equal(t, "HELLO CLIENT CLIENT MULTI EXEC PING ECHO", verbs(r.server, 3))
	})
}

// Two canceled handshakes must not be mistaken for a proxy that disconnects at HELLO. Otherwise all
// later connections would lack RESP3, tracking, fencing and unblocking.
func TestCanceledHandshakesDoNotDowngradeLaterConnections(t *testing.T) {
	so := scripted.Options{OnHandshake: func(c *scripted.ServerConn, req scripted.Request) scripted.Action {
		if c.Index() < 2 && req.Verb() == "HELLO" {
			return scripted.Stall()
		}
		return scripted.Action{}
	}}
	bubble(t, so, Options{}, func(t *testing.T, r *rig) {
		for range 2 {
			require.ErrorIs(t, r.Blocking(bg, split("BLPOP q 0").WithTimeout(time.Millisecond)), context.DeadlineExceeded)
			synctest.Wait()
		}
		require.NoError(t, r.Do(bg, Echo("a")))
		require.Equal(t, "HELLO CLIENT CLIENT MULTI EXEC PING ECHO", verbs(r.server, 2))
	})
}
