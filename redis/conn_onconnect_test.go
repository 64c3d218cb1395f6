package redis

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestReplayWaitsUntilOnConnectSucceeds(t *testing.T) {
	calls := 0
	o := Options{OnConnect: func(ctx context.Context, c *Conn) error {
		calls++
		if calls == 2 || calls == 3 {
			return errors.New("not yet")
		}
		return c.Do(ctx, NewCmd("SET", "ready", calls))
	}}
	bubble(t, scripted.Options{}, o, func(t *testing.T, r *rig) {
		outs := r.hold(t, []*Cmd{Echo("a"), Echo("b")})
		r.server.CloseConns()
		r.server.FreezeExec(false)
		for _, o := range outs {
			<-o.done
			require.NoError(t, o.err)
		}
		require.Equal(t, 4, calls)
		require.Equal(t, "HELLO CLIENT CLIENT MULTI EXEC PING SET ECHO ECHO", verbs(r.server, 3))
	})
}

// The connection is lost during Shutdown, so the commands that were already accepted need a new
// one.
func TestOnConnectWorksWhileTheClientShutsDown(t *testing.T) {
	o := Options{OnConnect: func(ctx context.Context, c *Conn) error { return c.Do(ctx, Set("ready", 1)) }}
	bubble(t, scripted.Options{}, o, func(t *testing.T, r *rig) {
		outs := r.hold(t, []*Cmd{Echo("a")})
		down := make(chan error, 1)
		go func() {
			_, err := r.Shutdown(bg)
			down <- err
		}()
		<-r.leases.Open.Done()
		r.server.CloseConns()
		r.server.FreezeExec(false)
		<-outs[0].done
		require.NoError(t, outs[0].err)
		require.NoError(t, <-down)
	})
}

func TestOnConnectRunsOnEachConnectionAndRejectsReentrantCalls(t *testing.T) {
	t.Parallel()
	testserver.NeedVersion(t, 7, 0) // CLIENT NO-EVICT needs Redis 7.0
	s := start(t, testserver.RedisOptions{})
	var c *Client
	var shared, lent atomic.Int32
	c = connect(t, Options{Addr: s.Addr(), ClientName: "me", OnConnect: func(ctx context.Context, conn *Conn) error {
		if errors.Is(c.Ping(ctx), fdengine.ErrReentrant) {
			shared.Add(1)
		}
		if errors.Is(c.Blocking(ctx, NewCmd("WAIT", 0, 0)), fdengine.ErrReentrant) {
			lent.Add(1)
			if _, err := c.Subscribe(ctx, "news"); !errors.Is(err, fdengine.ErrReentrant) {
				return err
			}
		}
		return conn.Do(ctx, NewCmd("CLIENT", "NO-EVICT", "ON"))
	}})
	require.NoError(t, c.Ping(bg))
	require.NoError(t, c.Blocking(bg, NewCmd("WAIT", 0, 0)))
	sub, err := c.Subscribe(bg, "news")
	require.NoError(t, err)
	require.Positive(t, shared.Load())
	require.Positive(t, lent.Load())
	ours := 0
	for line := range strings.Lines(s.Text("CLIENT", "LIST")) {
		if strings.Contains(line, " name=me ") {
			ours++
			require.Regexp(t, " flags=[A-Z]*e", line)
		}
	}
	require.GreaterOrEqual(t, ours, 2)
	require.NoError(t, sub.Close())
}
