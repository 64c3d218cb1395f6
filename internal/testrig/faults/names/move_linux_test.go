package names

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

func TestDedicatedConnectionsFollowOnlyAMovedName(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		answer, later []string
		oneServer     bool
		follows       bool
	}{
		"the name has moved":           {answer: []string{secondIP}, follows: true},
		"the old address leaves later": {answer: []string{secondIP, firstIP}, later: []string{secondIP}, follows: true},
		"the name has both":            {answer: []string{secondIP, firstIP}},
		"a balancer rotates":           {answer: []string{secondIP}, oneServer: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			old := testserver.StartRedis(t, testserver.RedisOptions{})
			next := old
			if !test.oneServer {
				next = testserver.StartRedis(t, testserver.RedisOptions{})
			}
			e := newEndpoint(t, firstIP)
			first := e.forward(t, firstIP, old.Addr())
			e.forward(t, secondIP, next.Addr())
			c := open(t, redis.New, redis.Options{Addr: e.addr()})
			require.NoError(t, c.Ping(limited(t)))
			_, err := c.Subscribe(t.Context(), "news")
			require.NoError(t, err)
			popped := make(chan error, 1)
			go func() { popped <- c.Blocking(t.Context(), redis.NewCmd("BLPOP", "q", 0)) }()
			await(t, "the pop blocks", func() bool { return serves(old, "blpop") })

			resolver.Set(e.name, test.answer...)
			first.Refuse()
			first.Each(func(*relay.Link) {})[0].Cut()
			require.NoError(t, c.Do(limited(t), redis.Set("k", "v").AllowReplay()))
			if test.later != nil {
				before := resolver.Lookups(e.name)
				await(t, "the name is checked again", func() bool { return resolver.Lookups(e.name) > before })
				resolver.Set(e.name, test.later...)
			}
			if !test.follows {
				require.Never(t, func() bool { return len(popped) > 0 }, 2*time.Second, 50*time.Millisecond)
				return
			}
			await(t, "the subscription follows", func() bool { return serves(next, "subscribe") })
			require.ErrorIs(t, <-popped, redis.ErrMasterChanged)
		})
	}
}

func TestAllSessionsOfAProxyFollowAMovedName(t *testing.T) {
	t.Parallel()
	old, next := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	e := newEndpoint(t, firstIP)
	first := e.forward(t, firstIP, old.Addr())
	e.forward(t, secondIP, next.Addr())
	var proxy vconn.Dialer
	t.Cleanup(func() { _ = proxy.Close() })
	writer := open(t, redis.New, redis.Options{Addr: e.addr(), DialFunc: proxy.DialContext})
	require.NoError(t, writer.Do(limited(t), redis.Set("k", "v").AllowReplay()))
	_, err := open(t, redis.New, redis.Options{Addr: e.addr(), DB: 1, DialFunc: proxy.DialContext}).Subscribe(t.Context(), "news")
	require.NoError(t, err)

	resolver.Set(e.name, secondIP)
	first.Refuse()
	old.Int("CLIENT", "KILL", "TYPE", "normal")
	require.NoError(t, writer.Do(limited(t), redis.Set("k", "v").AllowReplay()))
	await(t, "the subscription follows", func() bool { return next.Int("PUBLISH", "news", "x") == 1 })
}

func TestStaleAnswerMovesNoOtherSessionOfAProxy(t *testing.T) {
	t.Parallel()
	current, stale := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	e := newEndpoint(t, firstIP)
	first := e.forward(t, firstIP, current.Addr())
	e.forward(t, secondIP, stale.Addr())
	var proxy vconn.Dialer
	t.Cleanup(func() { _ = proxy.Close() })
	_, err := open(t, redis.New, redis.Options{Addr: e.addr(), DialFunc: proxy.DialContext}).Subscribe(t.Context(), "news")
	require.NoError(t, err)

	resolver.Set(e.name, secondIP)
	first.Refuse()
	require.NoError(t, open(t, redis.New, redis.Options{Addr: e.addr(), DB: 1, DialFunc: proxy.DialContext}).Set(limited(t), "k", "v"))
	time.Sleep(4 * time.Second) // covers the PING, and two checks of the name
	require.EqualValues(t, 1, current.Int("PUBLISH", "news", "x"))
}

func TestPublisherFollowsEndpointsThatSwap(t *testing.T) {
	t.Parallel()
	for name, afterPoll := range map[string]bool{"after the first role check": true, "before it": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a, b := testserver.StartReplicated(t)
			primary, reader := relay.Start(t, a.Addr(), relay.Options{}), relay.Start(t, b.Addr(), relay.Options{})
			c := open(t, redis.New, redis.Options{Addrs: []string{primary.Addr(), reader.Addr()}})
			require.NoError(t, c.Ping(limited(t)))
			await(t, "the role is checked", func() bool { return !afterPoll || serves(a, "hello") })

			b.Text("REPLICAOF", "NO", "ONE")
			primary.SetBackend(b.Addr())
			reader.SetBackend(a.Addr())
			host, port, _ := net.SplitHostPort(b.Addr())
			a.Text("REPLICAOF", host, port)
			await(t, "a message reaches the new primary", func() bool {
				_, err := c.Publish(limited(t), "news", "x")
				require.NoError(t, err)
				return strings.Contains(b.Text("INFO", "commandstats"), "cmdstat_publish")
			})
		})
	}
}

// An idle session must not reconnect while the answer that misled another session is still given.
func TestIdleSessionWaitsBeforeItChecksAMove(t *testing.T) {
	t.Parallel()
	current, stale := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	e := newEndpoint(t, firstIP)
	first := e.forward(t, firstIP, current.Addr())
	e.forward(t, secondIP, stale.Addr())
	var proxy vconn.Dialer
	t.Cleanup(func() { _ = proxy.Close() })
	require.NoError(t, open(t, redis.New, redis.Options{Addr: e.addr(), DialFunc: proxy.DialContext}).Set(limited(t), "k", "v"))
	current.Text("CONFIG", "RESETSTAT")

	resolver.Set(e.name, secondIP)
	first.Refuse()
	began := time.Now()
	require.NoError(t, open(t, redis.New, redis.Options{Addr: e.addr(), DB: 1, DialFunc: proxy.DialContext}).Set(limited(t), "k", "v"))
	await(t, "the idle session pings", func() bool { return strings.Contains(current.Text("INFO", "commandstats"), "cmdstat_ping") })
	require.GreaterOrEqual(t, time.Since(began), 2*time.Second)
}
