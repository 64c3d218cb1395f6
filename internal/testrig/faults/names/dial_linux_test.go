package names

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

func TestDiscoveryGetsPastABadName(t *testing.T) {
	t.Parallel()
	for name, spoil := range map[string]func(*testing.T, endpoint){
		"a silent address": func(t *testing.T, e endpoint) { e.silence(t, firstIP) },
		"a slow resolver":  func(_ *testing.T, e endpoint) { resolver.Delay(e.name, 2500*time.Millisecond) },
		"a node without slots": func(t *testing.T, e endpoint) {
			empty := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true})
			empty.Text("CLUSTER", "FLUSHSLOTS")
			e.forward(t, firstIP, empty.Addr())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true, Args: []string{"--cluster-announce-ip", "127.0.0.1"}})
			e := newEndpoint(t, firstIP, secondIP)
			e.forward(t, secondIP, s.Addr())
			spoil(t, e)
			require.NoError(t, open(t, redis.NewCluster, redis.Options{Addr: e.addr()}).Set(limited(t), "k", "v"))
			require.Equal(t, "v", s.Text("GET", "k"))
		})
	}
}

func TestBlockedPopsShareLookups(t *testing.T) {
	e := newEndpoint(t) // a name that does not exist needs no socket, so the clock can be virtual
	synctest.Test(t, func(t *testing.T) {
		c := open(t, redis.New, redis.Options{Addr: e.addr()})
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		var pops sync.WaitGroup
		for range 100 {
			pops.Go(func() { assert.ErrorAs(t, c.Blocking(ctx, redis.NewCmd("BLPOP", "q", 0)), new(*net.DNSError)) })
		}
		pops.Wait()
		require.LessOrEqual(t, resolver.Lookups(e.name), 13)
	})
}

// A bubble fails if a goroutine is left.
func TestCloseEndsLookups(t *testing.T) {
	ping := func(ctx context.Context, c *redis.Client) { _ = c.Ping(ctx) }
	for name, use := range map[string]func(ctx context.Context, t *testing.T, addr string){
		"Addr": func(ctx context.Context, t *testing.T, addr string) {
			ping(ctx, open(t, redis.New, redis.Options{Addr: addr}))
		},
		"cluster": func(ctx context.Context, t *testing.T, addr string) {
			ping(ctx, open(t, redis.NewCluster, redis.Options{Addr: addr}))
		},
		"Sentinel": func(ctx context.Context, t *testing.T, addr string) {
			ping(ctx, open(t, redis.New, redis.Options{Addrs: []string{addr}, MasterName: "main"}))
		},
		"Open": func(ctx context.Context, t *testing.T, addr string) {
			_, err := redis.Open(ctx, redis.Options{Addr: addr})
			require.Error(t, err)
		},
		"beanstalkd": func(ctx context.Context, t *testing.T, addr string) {
			c, err := beanstalkd.New(beanstalkd.Options{Addr: addr})
			require.NoError(t, err)
			defer c.Close()
			_ = c.Engine().Ping(ctx)
		},
		"two sessions of a proxy": func(ctx context.Context, _ *testing.T, addr string) {
			d := &vconn.Dialer{Options: redis.Options{Addr: addr}}
			defer d.Close()
			_, _ = io.WriteString(d.DialFor(vconn.Peer{}), "GET k\r\n")
			_, _ = io.WriteString(d.DialFor(vconn.Peer{}), "HELLO 3\r\n")
			<-ctx.Done()
		},
	} {
		t.Run(name, func(t *testing.T) {
			e := newEndpoint(t, firstIP)
			resolver.Delay(e.name, time.Hour)
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
				defer cancel()
				use(ctx, t, e.addr())
				require.Equal(t, 1, resolver.Lookups(e.name))
			})
		})
	}
}

// A lookup outlives the dial that began it, so a resolver that is slower than DialTimeout still gets to answer.
func TestPoolKeepsASlowLookupForTheNextDial(t *testing.T) {
	e := newEndpoint(t, firstIP)
	resolver.Delay(e.name, time.Hour)
	synctest.Test(t, func(t *testing.T) {
		p, err := pool.New(pool.Options{Addr: e.addr(), DialTimeout: 100 * time.Millisecond})
		require.NoError(t, err)
		defer p.Close()

		for range 3 {
			_, err := p.Lease(t.Context())
			require.Error(t, err)
			synctest.Wait()
		}
		require.Equal(t, 1, resolver.Lookups(e.name))
	})
}

func TestDialFuncGetsTheName(t *testing.T) {
	s, e := testserver.StartRedis(t, testserver.RedisOptions{}), newEndpoint(t, firstIP)
	c := open(t, redis.New, redis.Options{Addr: e.addr(), DialFunc: func(_ context.Context, network, addr string) (net.Conn, error) {
		assert.Equal(t, e.addr(), addr)
		return net.Dial(network, s.Addr())
	}})
	require.NoError(t, c.Ping(limited(t)))
	require.Zero(t, resolver.Lookups(e.name))
}
