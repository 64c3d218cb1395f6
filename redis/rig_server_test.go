package redis

import (
	"cmp"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// onCluster reports whether the test runs in cluster mode, in which each server is a Redis Cluster
// of one node and clients come from NewCluster. The mode checks that a program that changes only
// the constructor sees the same behavior. FULLDUPLEX_REDIS_CLUSTER=1 selects it for all tests, as
// "make matrix" does.
func onCluster(t *testing.T) bool {
	return os.Getenv("FULLDUPLEX_REDIS_CLUSTER") == "1" || strings.HasPrefix(t.Name(), "TestOnCluster/")
}

// since7 reports whether the server has the features of Redis 7.0, such as sharded channels.
func since7() bool { return testserver.RedisVersion().AtLeast(7, 0) }

// withWaitAOF returns a server binary that has WAITAOF.
func withWaitAOF(t *testing.T) string {
	t.Helper()
	return testserver.ChooseRedis(t, testserver.Version{Major: 7, Minor: 2}, testserver.Version{Valkey: true, Major: 7, Minor: 2})
}

// denyClient returns the ACL rule that denies a CLIENT subcommand. On Redis 6.2, it has to deny all
// of CLIENT.
func denyClient(sub string) string {
	if since7() {
		return "-client|" + sub
	}
	return "-client"
}

// These are common reasons to skip a test in cluster mode, for passing to skipOnCluster.
const (
	noReplicaOf = "there is no REPLICAOF"
	oneDatabase = "there is one database"
	needsSlots  = "a user needs the right to CLUSTER SLOTS"
	ownTopology = "the test starts its own topology"
)

var clusters sync.Map // set of the addresses at which start has started a one-node cluster

func skipOnCluster(t *testing.T, why string) {
	t.Helper()
	if onCluster(t) {
		t.Skip("not on a cluster: " + why)
	}
}

// start runs a real server for the test.
func start(t *testing.T, o testserver.RedisOptions) *testserver.Redis {
	t.Helper()
	o.Cluster = onCluster(t)
	s := testserver.StartRedis(t, o)
	if o.Cluster {
		for _, addr := range []string{s.Addr(), cmp.Or(s.TLSAddr(), s.Addr())} {
			clusters.Store(addr, nil)
			t.Cleanup(func() { clusters.Delete(addr) }) // a standalone server may get the port next
		}
	}
	return s
}

// awaitConnected waits until c has a connection, so that a short MaxOutage does not limit the dial.
func awaitConnected(t *testing.T, c *Client) *Client {
	t.Helper()
	require.Eventually(t, func() bool { return c.Ping(bg) == nil }, time.Minute, time.Millisecond)
	return c
}

// connect returns a client that is closed when the test ends.
func connect(t testing.TB, o Options) *Client {
	t.Helper()
	newClient := New
	if _, is := clusters.Load(o.Addr); is {
		newClient = NewCluster
	}
	c, err := newClient(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return c
}

// silentPrimary returns an address for REPLICAOF that accepts connections and never answers, so the
// replica keeps its data.
func silentPrimary(t *testing.T) (host, port string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	host, port, _ = net.SplitHostPort(l.Addr().String())
	return host, port
}

// demote makes s a replica of a silentPrimary.
func demote(t *testing.T, s *testserver.Redis) {
	t.Helper()
	host, port := silentPrimary(t)
	s.Text("REPLICAOF", host, port)
}
