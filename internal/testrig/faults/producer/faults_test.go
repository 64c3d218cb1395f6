package producer

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// fault is a kind of fault. inject returns when the servers are healthy again.
type fault struct {
	name   string
	count  int // number of injections in a full run
	inject func()
}

// deployment is a set of servers, each behind a proxy, and the faults that can be injected into
// them.
type deployment struct {
	t         *testing.T
	rnd       *rand.Rand
	options   redis.Options
	replicas  int           // number of replicas of the primary
	roundTrip time.Duration // what the proxies add
	primary   func() *testserver.Redis
	faults    []fault
	proxies   map[string]*relay.Relay // by the server's address
}

// appendOnly returns the arguments for an append-only file with that fsync policy, and userArgs.
func appendOnly(fsync string) []string {
	return append(userArgs(), "--appendonly", "yes", "--appendfsync", fsync, "--auto-aof-rewrite-percentage", "0")
}

// connect routes the connections to nodes through proxies, and adds the network faults.
func (d *deployment) connect(nodes ...*testserver.Redis) {
	d.proxies = map[string]*relay.Relay{}
	for _, n := range nodes {
		p := relay.Start(d.t, relay.WithLatency(d.t, n.Addr(), d.roundTrip), relay.Options{})
		d.proxies[n.Addr()] = p
	}
	d.options.Engine.MaxOutage = 2 * time.Minute
	d.options.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if p := d.proxies[addr]; p != nil {
			addr = p.Addr()
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	d.faults = append(d.faults,
		fault{"cut in a request", 6, func() { d.cutWithin(relay.Requests) }},
		fault{"cut in a reply", 8, func() { d.cutWithin(relay.Replies) }},
		fault{"SCRIPT FLUSH", 3, func() { d.primary().Text("SCRIPT", "FLUSH") }},
		fault{"SCRIPT FLUSH after lost replies", 3, func() { d.abandon(relay.Replies, "SCRIPT", "FLUSH") }},
		fault{"lost replies", 6, func() { d.abandon(relay.Replies) }},
		fault{"late requests", 6, func() { d.abandon(relay.Requests) }})
}

// sleepUpTo pauses for a random time, of at least a tenth of limit.
func (d *deployment) sleepUpTo(limit time.Duration) {
	time.Sleep(limit/10 + time.Duration(d.rnd.Int64N(int64(limit-limit/10))))
}

// cutWithin cuts each connection to the primary after a random number of further bytes, at most
// 2,000, in the given direction.
func (d *deployment) cutWithin(direction relay.Direction) {
	after, how := 1+d.rnd.Int64N(2000), memnet.Cut{Reset: d.rnd.IntN(2) == 0, Drop: d.rnd.IntN(2) == 0}
	d.proxies[d.primary().Addr()].Each(func(l *relay.Link) { l.Lanes(direction)[0].CutAfter(after, how) })
}

// abandon stalls one direction of each connection to the primary, resets only the client's side,
// and then resumes delivery. Stalled requests thus reach the server while the client resends them
// on a new connection. The server runs command, if there is one, before the reset.
func (d *deployment) abandon(direction relay.Direction, command ...string) {
	links := d.proxies[d.primary().Addr()].Each(func(l *relay.Link) { l.Freeze(direction) })
	d.sleepUpTo(200 * time.Millisecond)
	if command != nil {
		d.primary().Text(command...)
	}
	for _, l := range links {
		l.Reset(relay.Client)
	}
	d.sleepUpTo(100 * time.Millisecond)
	for _, l := range links {
		l.Thaw(direction)
	}
}

func (d *deployment) startServer() {
	s := testserver.StartRedis(d.t, testserver.RedisOptions{Args: appendOnly("always")})
	d.options.Addr = s.Addr()
	d.primary = func() *testserver.Redis { return s }
	d.faults = []fault{
		{"crash and restart", 10, func() { s.Crash(); d.sleepUpTo(300 * time.Millisecond); s.Restart() }},
		{"pause", 2, func() { s.Stop(); d.sleepUpTo(time.Second); s.Cont() }},
	}
	d.connect(s)
}

// startDistantServer starts a server on whose link the producers let their batches grow.
func (d *deployment) startDistantServer() {
	s := testserver.StartRedis(d.t, testserver.RedisOptions{Args: userArgs()})
	d.options.Addr, d.roundTrip = s.Addr(), 30*time.Millisecond
	d.primary = func() *testserver.Redis { return s }
	d.faults = []fault{{"pause", 2, func() { s.Stop(); d.sleepUpTo(time.Second); s.Cont() }}}
	d.connect(s)
}

// startReplicated starts a primary and a replica. They swap roles without an election, so a failover is
// quick. The replica is cut off first, so that the failover loses each job that it has not confirmed.
func (d *deployment) startReplicated() {
	nodes := testserver.StartNodes(d.t, 1, userArgs()...)
	primary, replica := nodes[0], nodes[1]
	d.options.Addrs, d.replicas = []string{primary.Addr(), replica.Addr()}, 1
	d.primary = func() *testserver.Redis { return primary }

	expireWaits := func() {
		for range 3 {
			d.sleepUpTo(200 * time.Millisecond)
			primary.ExpireWaits()
		}
	}
	failover := func() {
		primary.Text("ACL", "SETUSER", "default", "-psync", "-sync")
		primary.Text("CLIENT", "KILL", "TYPE", "replica")
		expireWaits()
		d.cutWithin(relay.Requests)
		expireWaits()

		host, port, _ := net.SplitHostPort(replica.Addr())
		primary.Text("REPLICAOF", host, port)
		replica.Text("REPLICAOF", "NO", "ONE")
		primary.Text("ACL", "SETUSER", "default", "+psync", "+sync")
		primary, replica = replica, primary
	}
	d.faults = []fault{
		{"failover to a lagging replica", 3, failover},
		{"pause of the replica", 2, func() { replica.Stop(); expireWaits(); replica.Cont() }},
	}
	d.connect(nodes...)
}

func (d *deployment) startSentinel() {
	s, o := monitor(d.t, testserver.StartNodes(d.t, 2, appendOnly("no")...))
	d.options, d.replicas = o, len(s.Nodes)-1
	d.primary = func() *testserver.Redis {
		primary, _ := s.AwaitPrimary(nil)
		return primary
	}
	replace := func(stop, resume func(*testserver.Process)) func() {
		return func() {
			old := d.primary()
			stop(old.Process)
			s.AwaitPrimary(old)
			s.AwaitHealthy()
			resume(old.Process)
			s.AwaitHealthy()
		}
	}
	d.faults = []fault{
		{"kill -9 of the primary", 3, replace((*testserver.Process).Kill9, (*testserver.Process).Restart)},
		{"pause of the primary", 1, replace((*testserver.Process).Stop, (*testserver.Process).Cont)},
		{"SENTINEL FAILOVER", 2, func() { s.Failover(); s.AwaitHealthy() }},
		{"cut replication", 2, func() { d.primary().Text("CLIENT", "KILL", "TYPE", "replica"); s.AwaitHealthy() }},
	}
	d.connect(s.Nodes...)
}

func (d *deployment) startCluster() {
	const nodeTimeout = 2 * time.Second
	c := testserver.StartCluster(d.t, append(appendOnly("no"), "--cluster-node-timeout", "2000")...)
	slot := int(cluster.Slot([]byte(tag)))
	d.options.Addrs, d.replicas = c.Addrs(), 1
	d.primary = func() *testserver.Redis { return c.Master(slot) }
	setNodeTimeout := func(timeout time.Duration) {
		for _, n := range c.Nodes {
			n.Text("CONFIG", "SET", "cluster-node-timeout", fmt.Sprint(timeout.Milliseconds()))
		}
	}
	var elected time.Time
	election := func(cause func()) func() {
		return func() {
			time.Sleep(time.Until(elected.Add(4 * nodeTimeout))) // elections must be spaced apart; see testserver.Cluster
			cause()
			elected = time.Now()
			c.AwaitHealthy()
		}
	}
	d.faults = []fault{
		{"kill -9 of the primary", 3, election(func() {
			old := d.primary()
			old.Kill9()
			c.AwaitMaster(slot, old)
			old.Restart()
		})},
		{"CLUSTER FAILOVER", 2, election(func() { c.Failover(slot) })},
		{"slot migration", 5, func() {
			others := []*testserver.Redis{}
			for _, other := range []int{0, cluster.Slots / 2, cluster.Slots - 1} {
				if n := c.Master(other); n != d.primary() {
					others = append(others, n)
				}
			}
			// MIGRATE blocks both nodes while a long queue moves, which must not cause an election.
			setNodeTimeout(time.Minute)
			defer setNodeTimeout(nodeTimeout)
			c.MoveSlots(slot, slot, d.primary(), others[d.rnd.IntN(len(others))])
		}},
	}
	d.connect(c.Nodes...)
}
