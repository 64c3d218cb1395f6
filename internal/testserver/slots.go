package testserver

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Scripts save a round trip for each slot, of which there are thousands.
const (
	setSlots = `for slot = ARGV[1], ARGV[2] do redis.call('CLUSTER', 'SETSLOT', slot, ARGV[3], ARGV[4]) end`
	nextKeys = `for slot = ARGV[1], ARGV[2] do
		local keys = redis.call('CLUSTER', 'GETKEYSINSLOT', slot, 100)
		if #keys > 0 then return {slot, keys} end
	end`
)

// MoveSlots moves slots, first to last, with their keys from one master to another, while clients go on. All of them
// are marked first, so that clients meet ASK and TRYAGAIN until the last key has moved, and MOVED from then on.
func (c *Cluster) MoveSlots(first, last int, from, to *Redis) {
	c.tb.Helper()
	c.awaitEpoch(to)
	a, b := strconv.Itoa(first), strconv.Itoa(last)
	fromID, toID := from.Text("CLUSTER", "MYID"), to.Text("CLUSTER", "MYID")
	to.Text("EVAL", setSlots, "0", a, b, "IMPORTING", fromID)
	from.Text("EVAL", setSlots, "0", a, b, "MIGRATING", toID)
	for {
		v, err := from.Do("EVAL", nextKeys, "0", a, b)
		if err != nil {
			c.tb.Fatal(err)
		}
		if v == nil {
			break
		}
		next := v.([]any)
		a = text(next[0])
		migrate := []string{"MIGRATE", "127.0.0.1", strconv.Itoa(to.place.Port), "", "0", "5000", "KEYS"}
		for _, key := range next[1].([]any) {
			migrate = append(migrate, key.(string))
		}
		from.Text(migrate...)
	}
	// Redis tells all nodes of each slot: with many at once the target would not answer for longer than the node timeout.
	const most = 100
	for slot := first; slot <= last; slot += most {
		a, b := strconv.Itoa(slot), strconv.Itoa(min(slot+most-1, last))
		to.Text("EVAL", setSlots, "0", a, b, "NODE", toID)
		from.Text("EVAL", setSlots, "0", a, b, "NODE", toID)
	}
	c.AwaitHealthy()
}

// awaitEpoch waits until n has heard of the highest configuration epoch. A node that imports a slot
// takes the next epoch it knows of. If that collides, the old owner can win the slot back by gossip.
func (c *Cluster) awaitEpoch(n *Redis) {
	c.tb.Helper()
	await(c.tb, func() error {
		_, rest, _ := strings.Cut(n.Text("CLUSTER", "INFO"), "cluster_current_epoch:")
		var known int
		if _, err := fmt.Sscan(rest, &known); err != nil {
			return err
		}
		for _, other := range running(c.Nodes) {
			if epoch := askSelf(other).epoch; epoch > known {
				return fmt.Errorf("%s knows epoch %d, %s has %d", n.Addr(), known, other.Addr(), epoch)
			}
		}
		return nil
	})
}

// Add starts a further node and returns it when all know it: a replica of a master, or with nil a master without slots.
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

// Remove moves a running node's slots and replicas to another master, makes the others forget the node, and ends it. A
// replica needs no heir.
func (c *Cluster) Remove(n, heir *Redis) {
	c.tb.Helper()
	for _, r := range askSelf(n).slots {
		c.MoveSlots(r[0], r[1], n, heir)
	}
	id := n.Text("CLUSTER", "MYID")
	c.Nodes = slices.DeleteFunc(c.Nodes, func(other *Redis) bool { return other == n })
	for _, other := range running(c.Nodes) {
		if askSelf(other).master == id {
			c.replicate(other, heir)
		}
		other.Text("CLUSTER", "FORGET", id)
	}
	n.Kill9()
	c.AwaitHealthy()
}
