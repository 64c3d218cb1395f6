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
	masters = 3 // fewer could not elect a replica
	slots   = 16384
)

// Cluster is a Redis Cluster. Kill, stop and restart its nodes as any Process: they keep their place in the cluster.
// Its methods belong to the goroutine of the test and fail the test when they cannot do what they say.
//
// Let a shard rest for four node timeouts, at least four seconds, between two elections. Sooner, redis 7.0 may refuse to
// elect for as long, or count the votes of the last one again: the replica then serves only until its master is back.
type Cluster struct {
	Nodes []*Redis // at first three masters, then the replica of each in the same order
	tb    testing.TB
	args  []string
}

// StartCluster runs three masters and three replicas, and returns when every node answers for all slots and the
// replicas are in sync, after about two seconds: a new master refuses writes that long. The arguments are for each
// redis-server and outrank the defaults, such as "--cluster-node-timeout", "3000" (milliseconds). Nodes keep no data
// over a restart unless they say "--appendonly", "yes".
func StartCluster(tb testing.TB, args ...string) *Cluster {
	tb.Helper()
	c := &Cluster{tb: tb, args: append([]string{
		"--cluster-enabled", "yes", "--cluster-node-timeout", "1000", "--repl-diskless-sync-delay", "0",
		// A master that gave all its slots away stays a master, and replicas stay with theirs.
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

// replicate makes n a replica once all nodes know each other. A node that is still meeting n or the
// master would miss the change until the next ping, which can take half the node timeout.
func (c *Cluster) replicate(n, master *Redis) {
	c.tb.Helper()
	id := master.Text("CLUSTER", "MYID")
	await(c.tb, func() error {
		for _, other := range running(c.Nodes) {
			if nodes := view(other); len(nodes) < len(c.Nodes) {
				return fmt.Errorf("%s has not met all nodes: %q", other.Addr(), nodes)
			}
		}
		_, err := n.Do("CLUSTER", "REPLICATE", id)
		return err
	})
}

// Addrs are the addresses of all nodes.
func (c *Cluster) Addrs() []string { return addrs(c.Nodes) }

// Master is the node that serves a slot. It waits for one.
func (c *Cluster) Master(slot int) *Redis {
	c.tb.Helper()
	n, _ := c.AwaitMaster(slot, nil)
	return n
}

// AwaitMaster waits until a node other than old serves a slot, and says how long that took. It asks the nodes
// themselves, each 10 ms; of two that both claim the slot the newer one counts.
func (c *Cluster) AwaitMaster(slot int, old *Redis) (master *Redis, took time.Duration) {
	c.tb.Helper()
	start := time.Now()
	await(c.tb, func() error {
		newest := -1
		for _, n := range running(c.Nodes) {
			if n == old || serves(n) != nil {
				continue
			}
			if s := askSelf(n); s.epoch > newest && s.has(slot) {
				master, newest = n, s.epoch
			}
		}
		if master == nil {
			return fmt.Errorf("no other node serves slot %d", slot)
		}
		return nil
	})
	return master, time.Since(start)
}

// Replica is a running replica of a master. It waits for one.
func (c *Cluster) Replica(master *Redis) (replica *Redis) {
	c.tb.Helper()
	id := master.Text("CLUSTER", "MYID")
	await(c.tb, func() error {
		for _, n := range running(c.Nodes) {
			if askSelf(n).master == id {
				replica = n
				return nil
			}
		}
		return fmt.Errorf("%s has no running replica", master.Addr())
	})
	return replica
}

// Failover makes the replica of a slot's master the master, as planned: no write is lost. It returns the new one when
// it serves, and how long that took.
func (c *Cluster) Failover(slot int) (*Redis, time.Duration) {
	c.tb.Helper()
	old := c.Master(slot)
	c.Replica(old).Text("CLUSTER", "FAILOVER")
	master, took := c.AwaitMaster(slot, old)
	if !RedisVersion().AtLeast(7, 0) { // 6.2 keeps the old master's writers paused after it stepped down
		await(c.tb, func() error {
			if askSelf(old).has(slot) {
				return fmt.Errorf("%s has not stepped down", old.Addr())
			}
			return nil
		})
		old.Text("CLIENT", "UNPAUSE")
	}
	return master, took
}

// AwaitHealthy waits until all running nodes know the same nodes, roles and slots, serve, and are in sync.
func (c *Cluster) AwaitHealthy() {
	c.tb.Helper()
	await(c.tb, func() error {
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

// view is what a node thinks of each: id, role and whether it failed, master, slots.
func view(n *Redis) []string {
	v, _ := n.Do("CLUSTER", "NODES") // no answer is an empty view
	var nodes []string
	for line := range strings.Lines(text(v)) {
		f := strings.Fields(line)
		if strings.Contains(f[2], "handshake") {
			continue // Valkey can keep such a duplicate of a known node for the node timeout
		}
		nodes = append(nodes, fmt.Sprint(f[0], strings.TrimPrefix(f[2], "myself,"), f[3], f[8:]))
	}
	slices.Sort(nodes)
	return nodes
}

// self is what a node says of itself.
type self struct {
	master string   // whose replica it is, by id
	epoch  int      // of its slots; the higher one is right
	slots  [][2]int // first and last of each range
}

func (s self) has(slot int) bool {
	return slices.ContainsFunc(s.slots, func(r [2]int) bool { return r[0] <= slot && slot <= r[1] })
}

func askSelf(n *Redis) (s self) {
	v, _ := n.Do("CLUSTER", "NODES") // a node that does not answer has no slots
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
			} // else "[slot->-id]": it is being moved, and named in a range while it is still this node's
		}
	}
	return s
}

// serves is nil when the node answers for its slots.
func serves(n *Redis) error {
	v, err := n.Do("CLUSTER", "INFO")
	if err == nil && !strings.Contains(text(v), "cluster_state:ok") {
		err = fmt.Errorf("%s: CLUSTERDOWN", n.Addr())
	}
	return err
}
