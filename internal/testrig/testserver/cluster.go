package testserver

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

const (
	masters = 3 // the minimum for a majority to elect a replica after one master fails
	slots   = 16384
)

// Cluster is a Redis Cluster. Its nodes can be killed, stopped and restarted like any Process, and
// remain members. Its methods must be called from the test's goroutine, and fail the test on error.
//
// Wait four node timeouts, and at least four seconds, between two elections in one shard. Otherwise
// Redis 7.0 may refuse the election for that long, or count the previous election's votes again. In
// that case the promoted replica serves only until its old master returns.
type Cluster struct {
	Nodes []*Redis // initially three masters, then the replica of each in the same order
	tb    testing.TB
	args  []string
}

// StartCluster runs three masters and three replicas, and returns when all slots are served and the
// replicas are in sync. This takes about two seconds, during which a new master refuses writes.
// args are passed to each redis-server and override the defaults, for example
// "--cluster-node-timeout", "3000" (milliseconds). Nodes lose their data on restart unless args
// include "--appendonly", "yes".
func StartCluster(tb testing.TB, args ...string) *Cluster {
	tb.Helper()
	c := &Cluster{tb: tb, args: append([]string{
		"--cluster-enabled", "yes", "--cluster-node-timeout", "1000", "--repl-diskless-sync-delay", "0",
		// Keep a master without slots as a master, and keep each replica with its master.
		"--cluster-allow-replica-migration", "no",
	}, args...)}
	for i := range 2 * masters {
		n := c.start()
		n.Text("CLUSTER", "SET-CONFIG-EPOCH", strconv.Itoa(i+1))
		if i < masters {
			add := []string{"CLUSTER", "ADDSLOTS"} // Redis 6.2 has no ADDSLOTSRANGE
			for slot := i * slots / masters; slot < (i+1)*slots/masters; slot++ {
				add = append(add, strconv.Itoa(slot))
			}
			n.Text(add...)
		}
	}
	for i, n := range c.Nodes {
		for _, other := range c.Nodes[:i] {
			c.meet(n, other)
		}
	}
	for i, n := range c.Nodes[masters:] {
		c.replicate(n, c.Nodes[i])
	}
	c.AwaitHealthy()
	return c
}

func (c *Cluster) start() *Redis {
	c.tb.Helper()
	n := StartRedis(c.tb, RedisOptions{Args: c.args})
	c.Nodes = append(c.Nodes, n)
	return n
}

func (c *Cluster) meet(n, other *Redis) {
	c.tb.Helper()
	n.Text("CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(other.place.Port))
}

// replicate makes n a replica of master once all nodes know each other. It waits because a node
// that is still in its handshake with n or master would miss the role change until the next ping,
// which can take half the node timeout.
func (c *Cluster) replicate(n, master *Redis) {
	c.tb.Helper()
	id := master.Text("CLUSTER", "MYID")
	awaitEvery(c.tb, settlePoll, func() error {
		for _, other := range running(c.Nodes) {
			if nodes := view(other); len(nodes) < len(c.Nodes) {
				return fmt.Errorf("%s has not met all nodes: %q", other.Addr(), nodes)
			}
		}
		_, err := n.Do("CLUSTER", "REPLICATE", id)
		return err
	})
}

// Addrs returns the addresses of all nodes.
func (c *Cluster) Addrs() []string { return addrs(c.Nodes) }

// Master waits until a node serves slot, and returns that node.
func (c *Cluster) Master(slot int) *Redis {
	c.tb.Helper()
	n, _ := c.AwaitMaster(slot, nil)
	return n
}

// AwaitMaster waits until a node other than old serves slot, and returns it with the time waited.
// It polls every node each 10 ms. If two nodes claim the slot, it chooses the one with the higher
// epoch.
func (c *Cluster) AwaitMaster(slot int, old *Redis) (master *Redis, took time.Duration) {
	c.tb.Helper()
	start := time.Now()
	await(c.tb, func() error {
		newest := -1
		for _, n := range running(c.Nodes) {
			if n == old || serves(n) != nil {
				continue
			}
			if s := readNodeInfo(n); s.epoch > newest && s.has(slot) {
				master, newest = n, s.epoch
			}
		}
		if master != nil {
			return nil
		}
		if old != nil && old.paused && old.cmd.Unpaused() {
			c.tb.Fatalf("%s was paused, but something outside the test has resumed it", old.Addr())
		}
		return fmt.Errorf("no other node serves slot %d", slot)
	})
	return master, time.Since(start)
}

// Replica waits until master has a running replica, and returns that replica.
func (c *Cluster) Replica(master *Redis) (replica *Redis) {
	c.tb.Helper()
	id := master.Text("CLUSTER", "MYID")
	await(c.tb, func() error {
		for _, n := range running(c.Nodes) {
			if readNodeInfo(n).master == id {
				replica = n
				return nil
			}
		}
		return fmt.Errorf("%s has no running replica", master.Addr())
	})
	return replica
}

// Failover promotes the replica of slot's master by a manual failover, which loses no writes. It
// returns the new master once it serves, and the time waited.
func (c *Cluster) Failover(slot int) (*Redis, time.Duration) {
	c.tb.Helper()
	old := c.Master(slot)
	c.Replica(old).Text("CLUSTER", "FAILOVER")
	master, took := c.AwaitMaster(slot, old)
	if !RedisVersion().AtLeast(7, 0) { // 6.2 keeps the old master's writers paused after it stepped down
		await(c.tb, func() error {
			if readNodeInfo(old).has(slot) {
				return fmt.Errorf("%s has not stepped down", old.Addr())
			}
			return nil
		})
		old.Text("CLIENT", "UNPAUSE")
	}
	return master, took
}

// AwaitHealthy waits until all running nodes are serving, are in sync, and agree on the cluster's
// members, roles and slots.
func (c *Cluster) AwaitHealthy() {
	c.tb.Helper()
	awaitEvery(c.tb, settlePoll, func() error {
		var agreed []string
		for _, n := range running(c.Nodes) {
			if err := errors.Join(serves(n), inSync(n)); err != nil {
				return err
			}
			view := view(n)
			if agreed == nil {
				agreed = view
			}
			if len(view) != len(c.Nodes) || !slices.Equal(view, agreed) {
				return fmt.Errorf("%s sees %q, another %q", n.Addr(), view, agreed)
			}
		}
		return nil
	})
}

// view returns n's view of the cluster: a sorted line per node with its id, flags, master and
// slots.
func view(n *Redis) []string {
	v, _ := n.Do("CLUSTER", "NODES") // an error yields an empty view
	var nodes []string
	for line := range strings.Lines(text(v)) {
		f := strings.Fields(line)
		if strings.Contains(f[2], "handshake") {
			continue // Valkey can list a known node a second time with the handshake flag, for up to the node timeout
		}
		nodes = append(nodes, fmt.Sprint(f[0], strings.TrimPrefix(f[2], "myself,"), f[3], f[8:]))
	}
	slices.Sort(nodes)
	return nodes
}

// nodeInfo is a node's own entry in CLUSTER NODES.
type nodeInfo struct {
	master string   // id of the node's master, if it is a replica
	epoch  int      // configuration epoch; the higher one wins a conflict over a slot
	slots  [][2]int // first and last slot of each range
}

func (s nodeInfo) has(slot int) bool {
	return slices.ContainsFunc(s.slots, func(r [2]int) bool { return r[0] <= slot && slot <= r[1] })
}

func readNodeInfo(n *Redis) (s nodeInfo) {
	v, _ := n.Do("CLUSTER", "NODES") // on error, the result has no slots
	for line := range strings.Lines(text(v)) {
		f := strings.Fields(line)
		if !strings.HasPrefix(f[2], "myself") {
			continue
		}
		s.master = f[3]
		s.epoch, _ = strconv.Atoi(f[6])
		for _, slots := range f[8:] {
			var first, last int // "first-last", or one slot
			if n, _ := fmt.Sscanf(slots, "%d-%d", &first, &last); n > 0 {
				s.slots = append(s.slots, [2]int{first, max(first, last)})
			} // skip "[slot->-id]": a migrating slot also appears in a range while this node owns it
		}
	}
	return s
}

// serves returns nil if n reports cluster_state:ok.
func serves(n *Redis) error {
	v, err := n.Do("CLUSTER", "INFO")
	if err == nil && !strings.Contains(text(v), "cluster_state:ok") {
		err = fmt.Errorf("%s: CLUSTERDOWN", n.Addr())
	}
	return err
}
