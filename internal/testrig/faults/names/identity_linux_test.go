package names

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

// A name leads to one server, to another, and to a second address of the first. Each pop is judged
// by its own server.
func TestRunIDTellsAMoveFromAnotherAddress(t *testing.T) {
	t.Parallel()
	const thirdIP = "127.0.0.4"
	for name, test := range map[string]struct{ denied, repointed bool }{
		"INFO is granted":             {},
		"INFO is denied":              {denied: true},
		"an old address is repointed": {repointed: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{Args: []string{"--bind", "127.0.0.1", thirdIP}})
			other := testserver.StartRedis(t, testserver.RedisOptions{})
			if test.denied {
				s.Text("ACL", "SETUSER", "default", "-info")
			}
			e := newEndpoint(t, firstIP)
			first := e.forward(t, firstIP, s.Addr())
			second := e.forward(t, secondIP, other.Addr())
			_, port, _ := net.SplitHostPort(s.Addr())
			e.forward(t, thirdIP, net.JoinHostPort(thirdIP, port))

			c := open(t, redis.New, redis.Options{Addr: e.addr()})
			require.NoError(t, c.Ping(limited(t)))
			popThenMove := func(at *testserver.Redis, ip string) <-chan error {
				popped := make(chan error, 1)
				go func() { popped <- c.Blocking(t.Context(), redis.NewCmd("BLPOP", "q", 0)) }()
				await(t, "the pop blocks", func() bool { return serves(at, "blpop") })
				resolver.Set(e.name, ip)
				time.Sleep(300 * time.Millisecond) // the last answer is no longer shared
				return popped
			}
			atSame := popThenMove(s, secondIP)
			atOther := popThenMove(other, thirdIP)
			if test.repointed {
				second.SetBackend(s.Addr())
			}

			first.Each(func(*relay.Link) {})[0].Cut()
			require.NoError(t, c.Do(limited(t), redis.Set("k", "v").AllowReplay()))
			await(t, "the pop leaves the other server", func() bool { return len(atOther) > 0 })
			require.ErrorIs(t, <-atOther, redis.ErrMasterChanged)
			if test.denied {
				await(t, "the pop ends", func() bool { return len(atSame) > 0 })
				return
			}
			require.Never(t, func() bool { return len(atSame) > 0 }, 2500*time.Millisecond, 50*time.Millisecond)
			s.Int("RPUSH", "q", "job")
			require.NoError(t, <-atSame)
		})
	}
}

// A shard keeps its endpoint in a failover, so the old master redirects to the address that led to it.
func TestPopLeavesAServerThatRedirectsToItsOwnAddress(t *testing.T) {
	t.Parallel()
	const idle = 20
	nodes := testserver.StartCluster(t)
	slot := int(cluster.Slot([]byte("q")))
	old := nodes.Master(slot)
	next := nodes.Replica(old)
	shard := relay.Start(t, old.Addr(), relay.Options{})
	toEndpoint := func(addr string) string {
		if addr == old.Addr() || addr == next.Addr() {
			return shard.Addr()
		}
		return addr
	}
	proxy := vconn.Dialer{FindCluster: true, Options: redis.Options{Map: toEndpoint}}
	t.Cleanup(func() { _ = proxy.Close() })
	clients := map[string]*redis.Client{
		"direct":  open(t, redis.NewCluster, redis.Options{Addr: shard.Addr(), Map: toEndpoint}),
		"proxied": open(t, redis.New, redis.Options{Addr: shard.Addr(), DialFunc: proxy.DialContext}),
	}

	popped := make(chan error, idle*len(clients))
	for _, c := range clients {
		for range idle {
			go func() { popped <- c.Blocking(t.Context(), redis.NewCmd("BLPOP", "q", 0)) }()
		}
	}
	await(t, "the pops block", func() bool { return strings.Count(old.Text("CLIENT", "LIST"), "cmd=blpop") == cap(popped) })
	for range cap(popped) {
		old.Int("RPUSH", "q", "job")
		require.NoError(t, <-popped)
	}

	nodes.Failover(slot)
	nodes.AwaitHealthy()
	shard.SetBackend(next.Addr())
	for name, c := range clients {
		queued := next.Int("RPUSH", "q", "job")
		t.Run(name, func(t *testing.T) {
			require.NoError(t, c.Blocking(limited(t), redis.NewCmd("BLPOP", "q", 1)))
			require.Equal(t, queued-1, next.Int("LLEN", "q"))
		})
	}
}

// The old address still serves its connections, but answers no new one, so its run id never arrives.
func TestAMoveIsFollowedWhileTheOldAddressIsSilent(t *testing.T) {
	t.Parallel()
	old, next := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	e := newEndpoint(t, firstIP)
	first := e.forward(t, firstIP, old.Addr())
	e.forward(t, secondIP, next.Addr())
	c := open(t, redis.New, redis.Options{Addr: e.addr()})
	require.NoError(t, c.Ping(limited(t)))

	popped := make(chan error, 1)
	go func() { popped <- c.Blocking(t.Context(), redis.NewCmd("BLPOP", "q", 0)) }()
	await(t, "the pop blocks", func() bool { return serves(old, "blpop") })
	require.NoError(t, c.Blocking(limited(t), redis.Incr("n"))) // leaves an idle connection

	var asked atomic.Bool
	first.OnLink(func(l *relay.Link) { l.Freeze(relay.BothWays); asked.Store(true) })
	resolver.Set(e.name, secondIP)
	time.Sleep(300 * time.Millisecond) // the last answer is no longer shared
	first.Each(func(*relay.Link) {})[0].Cut()
	require.NoError(t, c.Do(limited(t), redis.Set("k", "v").AllowReplay()))

	await(t, "the client asks for the run id", asked.Load)
	require.NoError(t, c.Blocking(limited(t), redis.Incr("n")))
	assert.Equal(t, 1, next.Int("GET", "n"), "the idle connection wrote to the old server")

	await(t, "the pop ends, however often the shared connection is replaced", func() bool {
		next.Int("CLIENT", "KILL", "TYPE", "normal")
		_ = c.Ping(limited(t))
		return len(popped) > 0
	})
	require.ErrorIs(t, <-popped, redis.ErrMasterChanged)
}
