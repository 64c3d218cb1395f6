package redis

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
)

// If the client adopted the slot map of the other cluster, the writes for all shards would go to
// that cluster.
func TestAnotherClusterAtADeadMastersAddressGetsNoWrites(t *testing.T) {
	t.Parallel()
	nodes, _ := startCluster(t, "--cluster-node-timeout", "2000")
	other := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true})
	dead := nodes.Master(int(cluster.Slot([]byte("a"))))
	reused := &addrAlias{from: dead.Addr()}
	c, err := NewCluster(Options{Addr: dead.Addr(), DialFunc: reused.dial, Engine: fdengine.Options{MaxOutage: time.Minute}})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	require.NoError(t, c.Do(bg, Set("a", 0)))
	reused.to.Store(other)
	dead.Kill9()
	for _, key := range []string{"a", "b", "c"} { // one on each shard
		require.NoError(t, c.Do(bg, Set(key, 1).AllowReplay()))
		require.Zero(t, other.Int("DBSIZE"))
	}
	require.Positive(t, reused.dials.Load())
	require.Len(t, c.Masters(), 3)
}

func TestAnUnrelatedServerAtThePrimarysAddressGetsNoWrites(t *testing.T) {
	t.Parallel()
	a := standaloneServer(t)
	b := standaloneServer(t)
	other := standaloneServer(t)
	assignRoles(t, a, b)
	reused := &addrAlias{from: a.Addr()}
	c := connect(t, Options{Addrs: []string{a.Addr(), b.Addr()}, DialFunc: reused.dial})
	require.NoError(t, c.Ping(bg))
	b.Text("REPLICAOF", "NO", "ONE")
	reused.to.Store(other)
	a.Kill9()
	require.NoError(t, c.Do(bg, Set("k", 1).AllowReplay()))
	require.Zero(t, other.Int("DBSIZE"))
	require.Equal(t, 1, b.Int("GET", "k"))
}

func TestOpenSkipsPausedServer(t *testing.T) {
	t.Parallel()
	a, b := standaloneServer(t), standaloneServer(t)
	a.Stop()
	c, err := Open(bg, Options{Addrs: []string{a.Addr(), b.Addr()}, DialTimeout: time.Hour, Engine: fdengine.Options{MaxOutage: 30 * time.Second}})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	require.NoError(t, c.Do(bg, Incr("k")))
	require.Equal(t, 1, b.Int("GET", "k"))
}

// Reconfigured Sentinels report a lower epoch. The client must accept it before MaxOutage expires,
// not after the usual minute of distrust.
func TestRebuiltSentinelsAreFollowedWhenTheOldMasterIsDead(t *testing.T) {
	t.Parallel()
	a, b := standaloneServer(t), standaloneServer(t)
	s := sentinelOf(t, a, 7)
	c := connect(t, Options{Addrs: []string{s.Addr()}, MasterName: "m"})
	require.NoError(t, c.Ping(bg))
	host, port, _ := net.SplitHostPort(b.Addr())
	s.Text("SENTINEL", "REMOVE", "m")
	s.Text("SENTINEL", "MONITOR", "m", host, port, "1")
	a.Kill9()
	require.NoError(t, c.Do(bg, Set("k", 1).AllowReplay()))
	require.Equal(t, 1, b.Int("GET", "k"))
}

func TestASentinelUserNeedsOnlyGetMasterAddrByName(t *testing.T) {
	t.Parallel()
	a := standaloneServer(t)
	s := sentinelOf(t, a, 7)
	s.Text("ACL", "SETUSER", "app", "on", ">pw", "+sentinel|get-master-addr-by-name")
	o := Options{Addrs: []string{s.Addr()}, MasterName: "m", SentinelUsername: "app", SentinelPassword: "pw"}
	require.NoError(t, connect(t, o).Do(bg, Incr("k")))
	require.Equal(t, 1, a.Int("GET", "k"))
	o.MasterName = "other"
	err := connect(t, o).Ping(bg)
	require.ErrorContains(t, err, "No such master")
	require.True(t, pool.IsPermanent(err))
}

func TestASilentSentinelSubscriptionIsReplaced(t *testing.T) {
	t.Parallel()
	a := standaloneServer(t)
	first, second := sentinelOf(t, a, 7), sentinelOf(t, a, 7)
	c := connect(t, Options{Addrs: []string{first.Addr(), second.Addr()}, MasterName: "m"})
	require.NoError(t, c.Ping(bg))
	subscribed := func(s *testserver.Redis) bool { return strings.Contains(s.Text("CLIENT", "LIST"), " sub=2 ") }
	pollUntil(t, func() bool {
		first, second = second, first
		return subscribed(first)
	})
	first.Stop()
	pollUntil(t, func() bool { return subscribed(second) })
}

func TestAClusterSelectsADatabaseIfTheServerHasIt(t *testing.T) {
	t.Parallel()
	o := testserver.RedisOptions{Cluster: true}
	v := testserver.RedisVersion()
	supported := v.Valkey && v.AtLeast(9, 0)
	if supported {
		o.Args = []string{"--cluster-databases", "4"}
	}
	s := testserver.StartRedis(t, o)
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	_, err := Open(ctx, Options{Addr: s.Addr(), DB: 4, Engine: fdengine.Options{MaxOutage: -1}})
	require.ErrorContains(t, err, "DB is 4")
	c, err := NewCluster(Options{Addr: s.Addr(), DB: 2})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	err = c.Do(ctx, Set("k", 1))
	if !supported {
		require.ErrorContains(t, err, "DB is 2")
		require.True(t, pool.IsPermanent(err))
		return
	}
	require.NoError(t, err)
	require.Contains(t, s.Text("INFO", "keyspace"), "db2:keys=1")
}
