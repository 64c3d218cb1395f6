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

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/discover"
)

// awaitReadsOn reads key until the server's own statistics show that it serves the reads.
func awaitReadsOn(t *testing.T, c *Client, s *testserver.Redis, key string) {
	t.Helper()
	s.Text("CONFIG", "RESETSTAT")
	pollUntil(t, func() bool {
		before := c.Stats().Replicas.Reads
		_, err := c.Get(bg, key)
		return err == nil && c.Stats().Replicas.Reads > before && discover.InfoValue([]byte(s.Text("INFO", "commandstats")), "cmdstat_get") != ""
	})
}

// markedPair is a client of a primary and a writable replica. Each server stores its own name in
// the key "who", so a read shows which one answered.
type markedPair struct {
	*Client
	t                *testing.T
	primary, replica *testserver.Redis
}

func startMarked(t *testing.T, primary, replica string) *markedPair {
	skipOnCluster(t, ownTopology)
	p := &markedPair{t: t, primary: start(t, testserver.RedisOptions{Args: []string{"--repl-diskless-sync-delay", "0"}})}
	p.primary.Text("SET", "who", primary)
	host, port, _ := net.SplitHostPort(p.primary.Addr())
	p.replica = start(t, testserver.RedisOptions{Args: []string{"--replicaof", host, port, "--replica-read-only", "no"}})
	pollUntil(t, func() bool { v, _ := p.replica.Do("GET", "who"); return v == primary })
	p.replica.Text("SET", "who", replica)
	return p
}

func readFromPair(t *testing.T, o Options) *markedPair {
	t.Parallel()
	p := startMarked(t, "primary", "replica")
	o.Addrs, o.ReplicaReads = []string{p.primary.Addr(), p.replica.Addr()}, true
	p.Client = connect(t, o)
	p.await("replica")
	return p
}

func (p *markedPair) must(v string, err error) string {
	p.t.Helper()
	require.NoError(p.t, err)
	return v
}

func (p *markedPair) await(who string) {
	p.t.Helper()
	pollUntil(p.t, func() bool { return p.must(p.Get(bg, "who")) == who })
}

func (p *markedPair) whoIn(pipe *Pipeline) string {
	who := pipe.Get("who")
	require.NoError(p.t, pipe.Exec(bg))
	return who.Val()
}

func TestOnlyPlainReadsGoToReplicas(t *testing.T) {
	p := readFromPair(t, Options{CacheBytes: 1 << 20})
	pollUntil(t, func() bool { return p.whoIn(p.Pipeline()) == "replica" })
	writing := p.Pipeline()
	writing.Incr("n")
	require.Equal(t, "primary", p.whoIn(writing))
	require.Equal(t, "primary", p.whoIn(p.TxPipeline()))
	require.Equal(t, "primary", p.must(p.Get(WithPrimary(bg), "who")))
	require.Equal(t, "primary", p.must(p.WithCache(time.Minute).Get(bg, "who")))
	require.Equal(t, "primary", p.must(Ask(bg, p, NewCmd("GETEX", "who"), (*Cmd).Text)))
	require.NoError(t, p.Watch(bg, func(tx *Conn) error {
		require.Equal(t, "primary", p.must(tx.Get(bg, "who")))
		return nil
	}, "who"))
	require.NoError(t, p.DoBatch(bg, []*Cmd{NewCmd("HSCAN", "h", 0)}, nil))
	require.NotContains(t, p.replica.Text("INFO", "commandstats"), "hscan")

	_, err := p.Shutdown(bg)
	require.NoError(t, err)
	_, err = p.Get(bg, "who")
	require.ErrorIs(t, err, fdengine.ErrClosed)
	<-p.Done()
	pollUntil(t, func() bool {
		return discover.InfoValue([]byte(p.replica.Text("INFO", "clients")), "connected_clients") == "2"
	}) // the replica's only remaining clients are the primary and the test's own connection
}

func TestShutdownWaitsForAReadOnAReplica(t *testing.T) {
	var armed atomic.Bool
	held, release := make(chan struct{}), make(chan struct{})
	p := readFromPair(t, Options{Engine: fdengine.Options{Gate: func(_ context.Context, cmd fdengine.Command) error {
		if cmd.(*Cmd).Name() == "GET" && armed.Swap(false) {
			close(held)
			<-release
		}
		return nil
	}}})
	began := time.Now()
	p.await("replica")
	armed.Store(true)
	who := make(chan string, 1)
	go func() { v, _ := p.Get(bg, "who"); who <- v }()
	<-held
	go func() { <-p.Engine().Done(); close(release) }()
	report, err := p.Shutdown(bg)
	require.NoError(t, err)
	got := <-who
	if got == "" && time.Since(began) >= replicaTimeout {
		t.Skip("the replica took over a second on this machine")
	}
	require.Equal(t, "replica", got)
	require.Positive(t, report.Answered)
}

func TestReplicaReadsFallBack(t *testing.T) {
	t.Parallel()
	t.Run("denied, halted and killed", func(t *testing.T) {
		p := readFromPair(t, Options{Engine: fdengine.Options{ReadTimeout: -1}})
		p.replica.Text("ACL", "SETUSER", "default", "-get")
		require.Equal(t, "primary", p.whoIn(p.Pipeline()))
		p.replica.Text("ACL", "SETUSER", "default", "+get")
		p.replica.Stop()
		get := Get("who").WithTimeout(time.Minute)
		require.Equal(t, "primary", p.must(Ask(bg, p, get, (*Cmd).Text)))
		require.Equal(t, time.Minute, get.Spec().Timeout)
		pollUntil(t, func() bool { return p.Stats().Replicas.Usable == 0 })
		p.replica.Cont()
		p.await("replica")
		p.replica.Kill9()
		require.Equal(t, "primary", p.must(p.Get(bg, "who")))
	})
	t.Run("lagging, then unlinked", func(t *testing.T) {
		p := readFromPair(t, Options{})
		p.replica.Text("CLIENT", "PAUSE", "120000", "WRITE") // this also pauses replication
		p.primary.Text("INCR", "n")
		p.await("primary")
		p.replica.Text("CLIENT", "UNPAUSE")
		p.await("replica")
		p.replica.Text("CONFIG", "SET", "replica-serve-stale-data", "no")
		p.primary.Text("ACL", "SETUSER", "default", "-psync", "-sync")
		p.replica.Text("CLIENT", "KILL", "TYPE", "master")
		require.Equal(t, "primary", p.must(p.Get(bg, "who")))
	})
	t.Run("foreign", func(t *testing.T) {
		var reused atomic.Pointer[map[string]string]
		p := readFromPair(t, Options{DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if to := reused.Load(); to != nil && (*to)[addr] != "" {
				addr = (*to)[addr]
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}})
		foreign := startMarked(t, "foreign", "foreign").replica
		reused.Store(&map[string]string{p.replica.Addr(): foreign.Addr()})
		p.replica.Kill9()
		pollUntil(t, func() (triedTwice bool) {
			require.Equal(t, "primary", p.must(p.Get(bg, "who")))
			var hellos int
			_, _ = fmt.Sscanf(discover.InfoValue([]byte(foreign.Text("INFO", "commandstats")), "cmdstat_hello"), "calls=%d", &hellos)
			return hellos >= 2
		})
	})
}

func TestReplicaReadsFollowASentinelFailover(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, ownTopology)
	s := testserver.StartSentinel(t)
	o, err := ParseURL("redis://" + s.Addrs()[0] + "?read_only=true&route_randomly=false&master_name=" + testserver.PrimaryName)
	require.NoError(t, err)
	c := connect(t, o)
	require.NoError(t, c.Set(bg, "k", "old"))
	// Poll, because a busy machine may cause an unplanned failover.
	pollUntil(t, func() bool {
		_, _ = c.Get(bg, "k")
		serving := 0
		for _, node := range s.Nodes {
			reply, _ := node.Do("INFO", "all")
			if info := fmt.Append(nil, reply); discover.InfoValue(info, "role") == "slave" && discover.InfoValue(info, "cmdstat_get") != "" {
				serving++
			}
		}
		return serving == 2
	})
	primary, _ := s.AwaitPrimary(nil)
	primary.Kill9()
	pollUntil(t, func() bool {
		_ = c.Set(bg, "k", "new")
		before := c.Stats().Replicas
		v, _ := c.Get(bg, "k")
		return v == "new" && before.Usable == 1 && c.Stats().Replicas.Reads > before.Reads
	})
}

func TestReplicaReadsInACluster(t *testing.T) {
	t.Parallel()
	nodes, _ := startCluster(t, "--cluster-node-timeout", "600000")
	c := connectCluster(t, Options{Addrs: nodes.Addrs(), ReplicaReads: true})
	for _, key := range []string{"a", "b"} {
		require.NoError(t, c.Set(bg, key, key))
	}
	both := func() {
		values, err := c.MGet(bg, "a", "b")
		require.NoError(t, err)
		require.Equal(t, []Optional[string]{{Value: "a", Valid: true}, {Value: "b", Valid: true}}, values)
	}
	source := nodes.Master(slotOfKey("a"))
	replica := nodes.Replica(source)
	awaitReadsOn(t, c, replica, "a")
	pollUntil(t, func() bool { before := c.Stats().Replicas.Reads; both(); return c.Stats().Replicas.Reads == before+2 })
	_, err := c.Get(bg, "{a}missing")
	require.ErrorIs(t, err, Nil)

	finish := beginMove(nodes, "a")
	migrateKey(nodes, "a")
	pollUntil(t, func() bool { return replica.Int("DBSIZE") == 0 })
	both()
	require.Equal(t, "a<nil>", fmt.Sprint(c.Get(bg, "a")))
	require.Equal(t, "1 <nil>", fmt.Sprint(c.Exists(bg, "a")))
	finish()
	both()

	demoted := nodes.Master(slotOfKey("b"))
	nodes.Failover(slotOfKey("b"))
	awaitReadsOn(t, c, demoted, "b")

	t.Run("without a primary", func(t *testing.T) {
		o := Options{Addrs: nodes.Addrs(), ReplicaReads: true, ReplicaMaxStale: time.Hour}
		c, master := connectCluster(t, o), nodes.Master(slotOfKey("a"))
		other, id := nodes.Master(slotOfKey("b")), master.Text("CLUSTER", "MYID")
		require.NoError(t, c.Set(bg, "a", "a"))
		replica := nodes.Replica(master)
		awaitReadsOn(t, c, replica, "a")
		o.Addrs = []string{replica.Addr()} // other nodes list the replica only after they have learned its replication offset
		master.Kill9()
		requireStaleReads(t, c, func() *Client { return connectCluster(t, o) })
		pollUntil(t, func() bool { // an MGET across slots must also work as a new client's first call
			fresh := connectCluster(t, o)
			defer fresh.Close()
			values, err := fresh.With(CallOptions{Timeout: testserver.ShortTimeout * 2}).MGet(bg, "a", "b")
			return err == nil && values[0] == Some("a")
		})

		// With the slot being imported, a key that the replica lacks may be on the importing node.
		other.Text("CLUSTER", "SETSLOT", fmt.Sprint(slotOfKey("a")), "IMPORTING", id)
		pollUntil(t, func() bool {
			return errors.Is(second(c.With(CallOptions{FailFast: true}).Get(bg, "{a}missing")), fdengine.ErrUnavailable)
		})
	})
}

// requireStaleReads checks that "a" and a missing key can be read while the primary is down. It
// reads with c after c has noticed the failure, and then with a new client. It polls, because a
// client's replica checks can time out on a busy machine.
func requireStaleReads(t *testing.T, c *Client, newClient func() *Client) {
	t.Helper()
	reads := func(c *Client) bool {
		limited := c.With(CallOptions{Timeout: testserver.ShortTimeout * 2})
		return fmt.Sprint(limited.Get(bg, "a")) == "a<nil>" && second(limited.Get(bg, "{a}missing")) == Nil
	}
	set := c.backend.primaryOf([]byte("a")).replicas
	pollUntil(t, func() bool {
		members := *set.members.Load()
		return len(members) > 0 && members[0].expires.Load() != nil && reads(c)
	})
	pollUntil(t, func() bool {
		fresh := newClient()
		defer fresh.Close()
		return reads(fresh)
	})
}

func TestReplicaReadsWithoutAPrimary(t *testing.T) {
	t.Parallel()
	o := Options{ReplicaReads: true, ReplicaMaxStale: time.Hour}
	t.Run("Addrs", func(t *testing.T) {
		t.Parallel()
		p, o := startMarked(t, "primary", "replica"), o
		o.Addrs = []string{p.replica.Addr(), p.primary.Addr()}
		c := connect(t, o)
		require.NoError(t, c.Set(bg, "a", "a"))
		awaitReadsOn(t, c, p.replica, "a")
		p.primary.Kill9()
		requireStaleReads(t, c, func() *Client { return connect(t, o) })
	})
	t.Run("Sentinel", func(t *testing.T) {
		t.Parallel()
		skipOnCluster(t, ownTopology)
		s, o := testserver.StartSentinel(t), o
		for _, sentinel := range s.Sentinels {
			sentinel.Text("SENTINEL", "SET", testserver.PrimaryName, "down-after-milliseconds", "600000")
		}
		s.AwaitHealthy()
		o.Addrs, o.MasterName = s.Addrs(), testserver.PrimaryName
		c := connect(t, o)
		require.NoError(t, c.Set(bg, "a", "a"))
		primary, _ := s.AwaitPrimary(nil)
		pollUntil(t, func() bool { return primary.Replicated(2) == nil && c.Stats().Replicas.Usable == 2 })
		primary.Kill9()
		requireStaleReads(t, c, func() *Client { return connect(t, o) })
	})
}

func TestReplicaReadDoesNotAllocate(t *testing.T) {
	if raceEnabled() {
		t.Skip("the race detector makes sync.Pool drop values")
	}
	p := startMarked(t, "primary", "replica") // not in parallel: allocations are counted for the process
	p.Client = connect(t, Options{Addr: p.primary.Addr(), ReplicaReads: true})
	p.await("replica")
	for _, get := range []*Cmd{Get("who"), Get("who").WithTimeout(time.Minute)} {
		require.Zero(t, testing.AllocsPerRun(1000, func() { _ = p.Do(bg, get) }))
	}
}
