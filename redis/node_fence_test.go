package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// loseBesideIdle leaves c with one idle and one lost dedicated connection, and returns the lost
// one's line prefix in CLIENT LIST. beforeLoss runs while both are lent.
func loseBesideIdle(t *testing.T, c *Client, beforeLoss func()) string {
	idle, err := c.Lend(bg)
	require.NoError(t, err)
	defer idle.Close()
	require.NoError(t, idle.Do(bg, Get("k")))
	lost, err := c.Lend(bg)
	require.NoError(t, err)
	defer lost.Close()
	query := NewCmd("CLIENT", "ID")
	require.NoError(t, lost.Do(bg, query))
	id, err := query.Int64()
	require.NoError(t, err)
	beforeLoss()
	conn, _ := lost.NetConn()
	require.NoError(t, conn.Close())
	require.Error(t, lost.Do(bg, Get("k")))
	return fmt.Sprintf("\nid=%d ", id)
}

func freezeNewest(r *relay.Relay) {
	links := r.Each(func(*relay.Link) {})
	links[len(links)-1].Freeze(relay.Requests)
}

func TestIdleConnectionsServeWhileNoDialSucceeds(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"killed", "kill denied", "Unix socket"} {
		t.Run(name, func(t *testing.T) {
			s := testserver.StartRedis(t, testserver.RedisOptions{Unix: true})
			r := relay.Start(t, s.Addr(), relay.Options{})
			var full atomic.Bool
			o := Options{Addr: r.Addr(), DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
				if full.Load() {
					return nil, errors.New("no dial succeeds")
				}
				return new(net.Dialer).DialContext(ctx, network, addr)
			}}
			beforeLoss := func() {}
			switch name {
			case "killed":
				beforeLoss = func() { freezeNewest(r) }
			case "kill denied":
				s.Text("ACL", "SETUSER", "default", "-client", "+client|id", "+client|info")
			default:
				o.Network, o.Addr = "unix", s.UnixSocket()
			}
			c := connect(t, o)
			require.NoError(t, c.Ping(bg))
			lost := loseBesideIdle(t, c, beforeLoss)
			full.Store(true)
			ctx, cancel := context.WithTimeout(bg, 20*time.Second)
			defer cancel()
			require.NoError(t, c.Blocking(ctx, NewCmd("BLPOP", "q", "0.01")))
			if name == "killed" {
				require.NotContains(t, "\n"+s.Text("CLIENT", "LIST"), lost)
			}
		})
	}
}

func TestSharedConnectionToAnotherServerFencesNothing(t *testing.T) {
	t.Parallel()
	first, second := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	r := relay.Start(t, first.Addr(), relay.Options{})
	c := connect(t, Options{Addr: r.Addr()})
	require.NoError(t, c.Ping(bg))
	r.SetBackend(second.Addr())
	lost := loseBesideIdle(t, c, func() { freezeNewest(r) })
	require.NoError(t, c.Blocking(bg, NewCmd("BLPOP", "q", "0.01")))
	require.NotContains(t, "\n"+second.Text("CLIENT", "LIST"), lost)
}

// When a firewall forgets all connections, only the first call is lent a dead one. The clock is fake, because the
// pool falls back on the idle connections if a dial takes a second.
func TestForgottenIdleConnectionsFailOneCall(t *testing.T) {
	t.Parallel()
	for name, acl := range map[string]string{"fenced": "+client", "unfenced": "-client"} {
		t.Run(name, func(t *testing.T) {
			const dedicated = 4 // they follow the shared connection, which has the number 0
			s := testserver.StartRedis(t, testserver.RedisOptions{})
			s.Text("ACL", "SETUSER", "default", acl)
			var forgotten atomic.Pointer[context.Context] // those connections are silent until it is done
			firewall := func(r interpose.Request) string {
				if until := forgotten.Load(); until != nil && r.Conn >= 1 && r.Conn <= dedicated {
					<-(*until).Done()
					return ""
				}
				return r.Run()
			}

			onFakeClock(t, s, firewall, func(t *testing.T, o Options) {
				c := openOnFakeClock(t, o)
				require.NoError(t, c.Ping(bg))
				var conns []*Conn
				for range dedicated {
					conn, err := c.Lend(bg)
					require.NoError(t, err)
					conns = append(conns, conn)
				}
				for _, conn := range conns[1:] {
					conn.Close()
				}

				forgotten.Store(new(t.Context()))
				requireMaybe(t, conns[0].Do(bg, Incr("n").WithTimeout(100*time.Millisecond)))
				conns[0].Close()
				for range 3 {
					require.NoError(t, c.Watch(bg, func(tx *Conn) error { return tx.Do(bg, Incr("n")) }, "k"))
				}
			})
			require.Equal(t, 3, s.Int("GET", "n"))
		})
	}
}
