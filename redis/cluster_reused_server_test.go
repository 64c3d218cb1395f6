package redis

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

// The master of slot 0 is down. A new client must not queue its first commands for that shard, or
// adopt an unrelated server that has taken over its address.
func TestANewClientUsesTheHealthyShards(t *testing.T) {
	t.Parallel()
	nodes, _ := startCluster(t, "--cluster-node-timeout", "600000")
	dead := nodes.Master(0)
	second := nodes.Master(int(cluster.Slot([]byte("c"))))
	third := nodes.Master(cluster.Slots - 1)
	foreign := func(o testserver.RedisOptions) Options {
		reused := &addrAlias{from: dead.Addr()}
		reused.to.Store(testserver.StartRedis(t, o))
		return Options{DialFunc: reused.dial}
	}
	cases := map[string]Options{
		"closed port":        {},
		"not a seed":         {Addr: second.Addr()},
		"foreign cluster":    foreign(testserver.RedisOptions{Cluster: true}),
		"foreign standalone": foreign(testserver.RedisOptions{}),
		"no address": {Map: func(addr string) string {
			if addr == dead.Addr() {
				return ""
			}
			return addr
		}},
	}
	dead.Kill9()
	for name, o := range cases {
		t.Run(name, func(t *testing.T) {
			if o.Addr == "" {
				o.Addrs = []string{dead.Addr(), second.Addr(), third.Addr()}
			}
			o.Engine.MaxOutage = 30 * time.Second
			c, err := Open(bg, o)
			require.NoError(t, err)
			defer func() { _ = c.Close(); <-c.Done() }()
			require.NoError(t, c.Do(bg, Set("{c}"+name, 1)))
			require.Equal(t, 1, second.Int("EXISTS", "{c}"+name))
		})
	}
}

// The replica keeps dialing its dead primary's address. That alone must not make the client accept
// a new server at that address as the primary.
func TestUnrelatedServerAtOldPrimaryAddressGetsNoWrites(t *testing.T) {
	t.Parallel()
	a := standaloneServer(t)
	b := standaloneServer(t)
	other := standaloneServer(t)
	assignRoles(t, a, b)
	reused := &addrAlias{from: a.Addr()}
	c := connect(t, Options{Addrs: []string{a.Addr(), b.Addr()}, DialFunc: reused.dial})
	require.NoError(t, c.Ping(bg))
	a.Kill9()
	pollUntil(t, func() bool { return discover.InfoValue([]byte(b.Text("INFO")), "master_link_status") == "down" })
	reused.to.Store(other)
	done := make(chan error, 1)
	before := reused.dials.Load()
	go func() { done <- c.Do(bg, Set("k", 1).AllowReplay()) }()
	pollUntil(t, func() bool { return len(done) > 0 || reused.dials.Load() > before+2 })
	b.Text("REPLICAOF", "NO", "ONE")
	require.NoError(t, <-done)
	require.Zero(t, other.Int("DBSIZE"))
	require.Equal(t, 1, b.Int("GET", "k"))
}
