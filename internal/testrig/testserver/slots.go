package testserver

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// MoveSlots migrates the slots first to last, with their keys, from one master to another while
// clients keep running. It marks all slots as migrating first, so clients get ASK and TRYAGAIN
// until the last key has moved, and MOVED afterwards.
func (c *Cluster) MoveSlots(first, last int, from, to *Redis) {
	c.tb.Helper()
	c.AwaitEpoch(to)
	fromID, toID := from.Text("CLUSTER", "MYID"), to.Text("CLUSTER", "MYID")
	to.eachSlot(first, last, "SETSLOT", "IMPORTING", fromID)
	from.eachSlot(first, last, "SETSLOT", "MIGRATING", toID)
	for i, count := range from.eachSlot(first, last, "COUNTKEYSINSLOT") {
		for more := count != int64(0); more; {
			keys := from.eachSlot(first+i, first+i, "GETKEYSINSLOT", "100")[0].([]any)
			migrate := []string{"MIGRATE", "127.0.0.1", strconv.Itoa(to.place.Port), "", "0", "5000", "KEYS"}
			for _, key := range keys {
				migrate = append(migrate, key.(string))
			}
			more = len(keys) > 0
			if more {
				from.Text(migrate...)
			}
		}
	}
	for slot := first; slot <= last; slot += slotBatch {
		end := min(slot+slotBatch-1, last)
		to.eachSlot(slot, end, "SETSLOT", "NODE", toID)
		from.eachSlot(slot, end, "SETSLOT", "NODE", toID)
	}
	c.AwaitHealthy()
}

// slotBatch bounds a pipeline of SETSLOT. The server broadcasts each change, and a longer pipeline
// could keep it busy beyond the node timeout.
const slotBatch = 100

// eachSlot pipelines CLUSTER sub <slot> args... for a range of slots and returns the replies.
func (r *Redis) eachSlot(first, last int, sub string, args ...string) (replies []any) {
	r.tb.Helper()
	must := func(err error) {
		if err != nil {
			r.tb.Fatalf("CLUSTER %s %v at %s: %v", sub, args, r.Addr(), err)
		}
	}
	// Valkey blocks each SETSLOT until its replicas have it. On separate connections they share that wait.
	conns := make([]*Witness, 1)
	if sub == "SETSLOT" && RedisVersion().Valkey {
		conns = make([]*Witness, min(slotBatch, last-first+1))
	}
	for i := range conns {
		w, err := r.dial(context.Background(), r.Addr())
		must(err)
		defer w.Close()
		conns[i] = w
	}
	for ; first <= last; first += slotBatch {
		n := min(slotBatch, last-first+1)
		batches := make([][][]string, min(n, len(conns)))
		for i := range n {
			batches[i%len(conns)] = append(batches[i%len(conns)], append([]string{"CLUSTER", sub, strconv.Itoa(first + i)}, args...))
		}
		for i, batch := range batches {
			must(conns[i].send(batch...))
		}
		for i := range n {
			v, err := conns[i%len(conns)].receive()
			must(err)
			replies = append(replies, v)
		}
	}
	return replies
}

// AwaitEpoch waits until n knows the highest configuration epoch. A node that imports a slot
// increments the highest epoch that it knows. If the result collides with another node's epoch, the
// old owner can win the slot back by gossip.
func (c *Cluster) AwaitEpoch(n *Redis) {
	c.tb.Helper()
	await(c.tb, func() error {
		_, rest, _ := strings.Cut(n.Text("CLUSTER", "INFO"), "cluster_current_epoch:")
		var known int
		if _, err := fmt.Sscan(rest, &known); err != nil {
			return err
		}
		for _, other := range running(c.Nodes) {
			if epoch := readNodeInfo(other).epoch; epoch > known {
				return fmt.Errorf("%s knows epoch %d, %s has %d", n.Addr(), known, other.Addr(), epoch)
			}
		}
		return nil
	})
}

// Add starts a new node and returns it once all nodes know it. The node is a replica of master, or
// a master without slots if master is nil.
func (c *Cluster) Add(master *Redis) *Redis {
	c.tb.Helper()
	known := running(c.Nodes)
	n := c.start()
	for _, other := range known {
		c.meet(n, other)
	}
	if master != nil {
		c.replicate(n, master)
	}
	c.AwaitHealthy()
	return n
}

// Remove moves the slots and replicas of the running node n to the master heir, removes n from the
// cluster, and kills it. If n is a replica, heir may be nil.
func (c *Cluster) Remove(n, heir *Redis) {
	c.tb.Helper()
	for _, r := range readNodeInfo(n).slots {
		c.MoveSlots(r[0], r[1], n, heir)
	}
	id := n.Text("CLUSTER", "MYID")
	c.Nodes = slices.DeleteFunc(c.Nodes, func(other *Redis) bool { return other == n })
	for _, other := range running(c.Nodes) {
		if readNodeInfo(other).master == id {
			c.replicate(other, heir)
		}
		other.Text("CLUSTER", "FORGET", id)
	}
	n.Kill9()
	c.AwaitHealthy()
}
