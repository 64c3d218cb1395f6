package redis

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/memnet"
	"github.com/fdengine/fullduplex/internal/scripted"
)

// withPingedSubscription runs f when the server has just received a subscription's first keepalive
// PING. f writes to server, the other end of client, and has a ReadTimeout of one second to answer.
func withPingedSubscription(t *testing.T, f func(t *testing.T, client *memnet.Pausable, server net.Conn)) {
	var client *memnet.Pausable
	var r *rig
	o := Options{DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := r.net.Dial(ctx, network, addr)
		if err == nil && client == nil {
			client = &memnet.Pausable{Conn: c.(*memnet.Conn)}
			c = client
		}
		return c, err
	}}
	o.Engine.ReadTimeout, o.Engine.PingEvery = time.Second, time.Minute
	so := scripted.Options{
		Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
			return scripted.Reply(confirm(3, req))
		},
		OnHandshake: func(c *scripted.ServerConn, req scripted.Request) scripted.Action {
			return scripted.Action{Mute: req.Verb() == "PING" && len(c.Server().ConnTokens(c.Index())) > 0}
		},
	}
	bubble(t, so, o, func(t *testing.T, started *rig) {
		r = started
		sub, err := r.Subscribe(bg, "a")
		require.NoError(t, err)
		defer sub.Close()
		time.Sleep(time.Minute)
		synctest.Wait()
		f(t, client, r.server.Conn(0).NetConn())
	})
}

func TestSubscriptionWaitsForSteadyMessage(t *testing.T) {
	for piece, cut := range map[int]bool{16 << 10: false, 4 << 10: true} {
		withPingedSubscription(t, func(t *testing.T, client *memnet.Pausable, server net.Conn) {
			_, _ = fmt.Fprintf(server, ">3\r\n+message\r\n+a\r\n$%d\r\n", 10*piece)
			for range 10 {
				time.Sleep(700 * time.Millisecond)
				_, _ = fmt.Fprint(server, strings.Repeat("x", piece))
			}
			_, _ = fmt.Fprint(server, "\r\n+PONG\r\n")
			time.Sleep(10 * time.Second)
			require.Equal(t, cut, client.Closed())
		})
	}
}

func TestSubscriptionReadsPongThatArrivedInPause(t *testing.T) {
	withPingedSubscription(t, func(t *testing.T, client *memnet.Pausable, server net.Conn) {
		client.Pause(5 * time.Second)
		_, _ = fmt.Fprint(server, "+PONG\r\n")
		time.Sleep(10 * time.Second)
		require.False(t, client.Closed())
	})
}
