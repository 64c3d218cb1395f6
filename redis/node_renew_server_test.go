package redis

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// Every kind of connection switches to the new credentials, without losing commands or messages.
func TestOldConnectionsGetNewCredentials(t *testing.T) {
	t.Parallel()
	fromURL, err := ParseURL("redis://h?conn_max_lifetime=150ms")
	require.NoError(t, err)
	for name, o := range map[string]Options{"conn_max_lifetime": fromURL, "MaxHold": {Engine: fdengine.Options{MaxHold: time.Second}}} {
		t.Run(name, func(t *testing.T) {
			s := start(t, testserver.RedisOptions{})
			var user atomic.Value
			for _, name := range []string{"new", "old"} {
				s.Text("ACL", "SETUSER", name, "on", ">pw", "~*", "&*", "+@all")
				user.Store(name)
			}
			o.Addr, o.CacheBytes = s.Addr(), 1<<20
			o.Credentials = func(context.Context) (string, string, error) { return user.Load().(string), "pw", nil }
			c := connect(t, o)
			ctx, cancel := context.WithTimeout(bg, time.Minute)
			defer cancel()
			sub, err := c.Subscribe(ctx, "news")
			require.NoError(t, err)
			defer sub.Close()

			var stop atomic.Bool
			var sum atomic.Int64
			var all sync.WaitGroup
			defer all.Wait()
			defer stop.Store(true)
			for range 4 {
				all.Go(func() {
					for !stop.Load() {
						if err := c.Do(ctx, Incr("n")); err != nil {
							t.Error(err)
							return
						}
						sum.Add(1)
					}
				})
			}
			for i := 0; i < 2 || strings.Contains(s.Text("CLIENT", "LIST"), "user=old"); i++ {
				want := strconv.Itoa(i)
				require.NoError(t, c.Do(ctx, Set("k", want)))
				got, err := c.WithCache(time.Hour).Get(ctx, "k")
				require.NoError(t, err)
				require.Equal(t, want, got)
				require.NoError(t, c.Do(ctx, RPush("l", want)))
				require.NoError(t, c.Blocking(ctx, NewCmd("BLPOP", "l", 0)))
				require.NoError(t, c.Do(ctx, Publish("news", want)))
				m, err := sub.Receive(ctx)
				require.NoError(t, err)
				require.Equal(t, want, string(m.Payload), "%+v", m)
				user.Store("new")
			}
			stop.Store(true)
			all.Wait()
			require.Equal(t, fmt.Sprint(sum.Load()), s.Text("GET", "n"))
		})
	}
}

func TestSubscriptionSurvivesRefusedLogin(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "u", "on", ">pw", "~*", "&*", "+@all")
	var password atomic.Value
	password.Store("pw")
	c := connect(t, Options{Addr: s.Addr(), MaxAge: 100 * time.Millisecond, Credentials: func(context.Context) (string, string, error) {
		return "u", password.Load().(string), nil
	}})
	sub, err := c.Subscribe(bg, "news")
	require.NoError(t, err)
	defer sub.Close()
	password.Store("wrong")
	require.Eventually(t, func() bool {
		return strings.Contains(s.Text("INFO", "errorstats"), "WRONGPASS")
	}, time.Minute, 10*time.Millisecond)
	s.Text("PUBLISH", "news", "still here")
	m, err := sub.Receive(bg)
	require.NoError(t, err)
	require.Equal(t, "still here", string(m.Payload))
}

// publishingConn makes a message pending for a subscriber of "news" whenever that sends AUTH.
type publishingConn struct {
	net.Conn
	logins *atomic.Int32
}

func (c publishingConn) Write(b []byte) (int, error) {
	var before []byte
	if bytes.HasPrefix(b, []byte("*3\r\n$4\r\nAUTH\r\n")) {
		c.logins.Add(1)
		before = scripted.AppendRequest(scripted.AppendRequest(nil, "CLIENT", "REPLY", "SKIP"), "PUBLISH", "news", "pending")
	}
	n, err := c.Conn.Write(append(before, b...))
	return max(n-len(before), 0), err
}

// Newer servers send no reply to a refused AUTH while other output is pending.
func TestSubscriptionRetriesAnUnansweredLogin(t *testing.T) {
	t.Parallel()
	for _, right := range []string{"+ping", "-ping"} {
		t.Run(right, func(t *testing.T) {
			t.Parallel()
			s := start(t, testserver.RedisOptions{Binary: testserver.ChooseRedis(t, testserver.Version{Major: 8, Minor: 8})})
			s.Text("ACL", "SETUSER", "old", "on", ">pw", "&*", "+@all", right)
			var user atomic.Value
			var logins atomic.Int32
			user.Store("old")
			o := Options{Addr: s.Addr(), MaxAge: 100 * time.Millisecond}
			o.Credentials = func(context.Context) (string, string, error) { return user.Load().(string), "pw", nil }
			o.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, addr)
				return publishingConn{conn, &logins}, err
			}
			o.Engine.ReadTimeout = time.Hour // as if messages kept arriving
			sub, err := connect(t, o).Subscribe(bg, "news")
			require.NoError(t, err)
			defer sub.Close()
			id := awaitClient(t, s, " sub=1 ")
			user.Store("new")
			before := logins.Load()
			pollUntil(t, func() bool { return logins.Load() >= before+3 })
			s.Text("ACL", "SETUSER", "new", "on", ">pw", "&*", "+@all", right)
			require.Equal(t, id, awaitClient(t, s, " sub=1 ", "user=new"))
			require.NoError(t, sub.Subscribe(bg, "other"))
			require.Equal(t, id, awaitClient(t, s, " sub=2 "))
		})
	}
}
