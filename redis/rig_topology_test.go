package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func awaitRole(t *testing.T, s *testserver.Redis, line string) {
	for end := time.Now().Add(time.Minute); !strings.Contains(s.Text("INFO", "replication"), line); time.Sleep(5 * time.Millisecond) {
		require.True(t, time.Now().Before(end), "no %s", line)
	}
}

// beginMove marks the slot of key as migrating but moves no keys, so that commands for missing keys
// get an ASK redirect. finish completes the migration.
func beginMove(nodes *testserver.Cluster, key string) (finish func()) {
	slot := int(cluster.Slot([]byte(key)))
	return beginMoveTo(nodes, slot, nodes.Master((slot+cluster.Slots/2)%cluster.Slots))
}

func beginMoveTo(nodes *testserver.Cluster, slot int, to *testserver.Redis) (finish func()) {
	from := nodes.Master(slot)
	at := strconv.Itoa(slot)
	to.Text("CLUSTER", "SETSLOT", at, "IMPORTING", from.Text("CLUSTER", "MYID"))
	from.Text("CLUSTER", "SETSLOT", at, "MIGRATING", to.Text("CLUSTER", "MYID"))
	return func() { nodes.MoveSlots(slot, slot, from, to) }
}

// startCluster starts three masters, each with a replica, and returns a client seeded with one
// node. Unless args set a shorter node timeout, a busy machine causes no failover.
func startCluster(t *testing.T, args ...string) (*testserver.Cluster, *Client) {
	t.Helper()
	skipOnCluster(t, ownTopology)
	nodes := testserver.StartCluster(t, append([]string{"--cluster-node-timeout", "60000"}, args...)...)
	c, err := NewCluster(Options{Addrs: nodes.Addrs()[:1]})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return nodes, c
}

// keysOf returns one key for each master, in the order of c.Masters.
func keysOf(c *Client) (keys []string) {
	for _, master := range c.Masters() {
		for i := 0; ; i++ {
			if key := fmt.Sprint("k", i); c.router.at([]byte(key)).handle == master {
				keys = append(keys, key)
				break
			}
		}
	}
	return keys
}

func slotOfKey(key string) int { return int(cluster.Slot([]byte(key))) }

// migrateKey moves one key to the master to which beginMove migrates its slot.
func migrateKey(nodes *testserver.Cluster, key string) {
	migrateKeyTo(key, nodes.Master(slotOfKey(key)), nodes.Master((slotOfKey(key)+cluster.Slots/2)%cluster.Slots))
}

func migrateKeyTo(key string, from, to *testserver.Redis) {
	host, port, _ := net.SplitHostPort(to.Addr())
	from.Text("MIGRATE", host, port, key, "0", "60000")
}

func connectCluster(t *testing.T, o Options) *Client {
	c, err := NewCluster(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return c
}

// followLimit is the time a client may take to follow a topology change. It is shorter than the
// periodic cluster refresh, so that refresh cannot make a test pass.
const followLimit = 20 * time.Second

// topologyTest marks a test that starts its own servers and mostly waits for them.
func topologyTest(t *testing.T) {
	skipOnCluster(t, ownTopology)
	t.Parallel()
}

// replicatedPair starts a master and a replica that is in sync.
func replicatedPair(t *testing.T, args ...string) (master, replica *testserver.Redis) {
	return replicatedPairOf(t, "", args...)
}

// replicatedPairOf is replicatedPair with a server binary other than the default.
func replicatedPairOf(t *testing.T, binary string, args ...string) (master, replica *testserver.Redis) {
	o := testserver.RedisOptions{Binary: binary, Args: append([]string{"--repl-diskless-sync-delay", "0"}, args...)}
	master, replica = testserver.StartRedis(t, o), testserver.StartRedis(t, o)
	makeReplica(replica, master)
	require.Eventually(t, func() bool { return master.Replicated(1) == nil }, time.Minute, 10*time.Millisecond)
	return master, replica
}

func makeReplica(n, master *testserver.Redis) {
	host, port, _ := net.SplitHostPort(master.Addr())
	n.Text("REPLICAOF", host, port)
}

func clientFactory(t *testing.T, build func(Options) (*Client, error), o Options) func() *Client {
	return func() *Client {
		c, err := build(o)
		require.NoError(t, err)
		t.Cleanup(func() { _ = c.Close(); <-c.Done() })
		return c
	}
}

// dedicatedTag is a hash tag in slot 0.
const dedicatedTag = "{06S}"

// stableCluster starts a cluster that never fails over by itself, however slow the machine is.
func stableCluster(t *testing.T, args ...string) (*testserver.Cluster, func() *Client) {
	nodes := testserver.StartCluster(t, append(args, "--cluster-replica-no-failover", "yes", "--cluster-require-full-coverage", "no")...)
	return nodes, clientFactory(t, NewCluster, Options{Addrs: nodes.Addrs()})
}

// addOne increments a counter with a read-modify-write under WATCH.
func addOne(c *Client, key string) error {
	ctx := context.Background()
	return c.Watch(ctx, func(tx *Conn) error {
		get := Get(key)
		if err := tx.Do(ctx, get); err != nil {
			return err
		}
		n, err := get.Int64()
		if err != nil && !errors.Is(err, Nil) {
			return err
		}
		return tx.Do(ctx, NewTx(Build("SET").Arg(key).ArgInt(n+1)))
	}, key)
}

// eachDeployment runs test on a primary with a replica, and on a cluster. The test gets the
// masters, and a function open that creates a client.
func eachDeployment(t *testing.T, test func(t *testing.T, masters []*testserver.Redis, open func(Options) *Client)) {
	skipOnCluster(t, ownTopology)
	t.Parallel()
	args := []string{"--rename-command", "SETNX", "X.SETNX", "--repl-diskless-sync-delay", "0"}
	opener := func(t *testing.T, addr string) func(Options) *Client {
		return func(o Options) *Client {
			o.Addr = addr
			c, err := Open(bg, o)
			require.NoError(t, err)
			t.Cleanup(func() { _ = c.Close(); <-c.Done() })
			require.NoError(t, second(c.DBSize(bg))) // connects to every master
			return c
		}
	}
	t.Run("server", func(t *testing.T) {
		t.Parallel()
		primary := testserver.StartRedis(t, testserver.RedisOptions{Args: args})
		host, port, _ := net.SplitHostPort(primary.Addr())
		testserver.StartRedis(t, testserver.RedisOptions{Args: append([]string{"--replicaof", host, port}, args...)})
		pollUntil(t, func() bool { return primary.Replicated(1) == nil })
		test(t, []*testserver.Redis{primary}, opener(t, primary.Addr()))
	})
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		nodes := testserver.StartCluster(t, append(args, "--cluster-node-timeout", "60000")...)
		test(t, nodes.Nodes[:3], opener(t, nodes.Addrs()[0]))
	})
}

// twemproxy starts a twemproxy in front of s and returns its address.
func twemproxy(t *testing.T, s *testserver.Redis) string {
	return testserver.StartTwemproxy(t, s).Addr()
}

// standaloneServer starts a server for a test that sets up its own topology.
func standaloneServer(t *testing.T) *testserver.Redis {
	t.Helper()
	skipOnCluster(t, ownTopology)
	return testserver.StartRedis(t, testserver.RedisOptions{Args: []string{"--repl-diskless-sync-delay", "0"}})
}

// assignRoles makes primary a master and returns when replica has synchronized with it.
func assignRoles(t *testing.T, primary, replica *testserver.Redis) {
	t.Helper()
	host, port, _ := net.SplitHostPort(primary.Addr())
	primary.Text("REPLICAOF", "NO", "ONE")
	replica.Text("REPLICAOF", host, port)
	pollUntil(t, func() bool { return strings.Contains(replica.Text("ROLE"), " connected ") })
}

// addrAlias routes the dials of one address to another server, as DNS or address reuse would.
type addrAlias struct {
	from  string
	to    atomic.Pointer[testserver.Redis]
	dials atomic.Int32 // number of rerouted dials
}

func (a *addrAlias) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if to := a.to.Load(); to != nil && addr == a.from {
		addr = to.Addr()
		a.dials.Add(1)
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}
