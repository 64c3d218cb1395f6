package cluster

import (
	"cmp"
	"slices"
)

// Node is one server of a shard.
type Node struct {
	ID   string // cluster node ID; if empty, Addr identifies the node
	Addr string // address to dial; empty if no reachable address is known
}

// name returns the node's identity: its ID, or its address if it has no ID.
func (n Node) name() string {
	if n.ID != "" {
		return n.ID
	}
	return n.Addr
}

// Range is an inclusive range of hash slots.
type Range struct{ First, Last uint16 }

// Shard is a master, its replicas and the hash slots that they serve.
type Shard struct {
	Nodes []Node // the master, followed by its replicas
	Slots []Range
}

// Addrs returns the addresses of the shard's nodes, the master's first. Nodes without a known
// address are left out, even the master.
func (s Shard) Addrs() []string {
	var addrs []string
	for _, n := range s.Nodes {
		if n.Addr != "" {
			addrs = append(addrs, n.Addr)
		}
	}
	return addrs
}

// firstSlot returns the start of the shard's first slot range, or Slots if it has no range.
func (s Shard) firstSlot() int {
	if len(s.Slots) == 0 {
		return Slots
	}
	return int(s.Slots[0].First)
}

// Topology maps the hash slots of a cluster to shards. It is immutable. The zero value has no
// shards.
type Topology struct {
	shards []Shard
	// owners[slot] is 1 plus the index in shards of the shard that serves that hash slot, or 0 if
	// no shard does.
	owners  []uint16
	covered int // number of slots whose master has an address
}

// NewTopology builds a topology from a server's list of slot assignments, such as the reply to
// CLUSTER SLOTS. The rows may be in any order, and those with the same master are merged into one
// shard. The result shares no memory with them.
//
// Inconsistent input is tolerated. Slots that are out of range are ignored, as are nodes with
// neither ID nor address. A slot that two rows claim goes to the row that starts at the lower slot.
func NewTopology(rows []Shard) Topology {
	rows = slices.Clone(rows)
	slices.SortStableFunc(rows, func(a, b Shard) int { return a.firstSlot() - b.firstSlot() })
	t := Topology{owners: make([]uint16, Slots)}
	index := map[string]int{}
	for _, row := range rows {
		if len(row.Nodes) == 0 || row.Nodes[0].name() == "" {
			continue
		}
		i, known := index[row.Nodes[0].name()]
		if !known {
			i = len(t.shards)
			index[row.Nodes[0].name()] = i
			nodes := slices.DeleteFunc(slices.Clone(row.Nodes), func(n Node) bool { return n.name() == "" })
			slices.SortFunc(nodes[1:], func(a, b Node) int { return cmp.Compare(a.name(), b.name()) })
			t.shards = append(t.shards, Shard{Nodes: nodes})
		}
		t.shards[i].Slots = append(t.shards[i].Slots, row.Slots...)
		for _, r := range row.Slots {
			for slot := int(r.First); slot <= min(int(r.Last), Slots-1); slot++ {
				if t.owners[slot] != 0 {
					continue
				}
				t.owners[slot] = uint16(i + 1)
				if t.shards[i].Nodes[0].Addr != "" {
					t.covered++
				}
			}
		}
	}
	return t
}

// Shards returns all shards. The caller must not modify them.
func (t Topology) Shards() []Shard { return t.shards }

// Covered returns the number of slots whose master has an address. It equals [Slots] for a complete
// topology.
func (t Topology) Covered() int { return t.covered }

// Shard returns the index in t.Shards() of the shard that owns slot, or -1. In a topology from a
// [Refresher], a slot that has become unassigned stays with the shard that owned it last.
func (t Topology) Shard(slot uint16) int {
	if int(slot) >= len(t.owners) {
		return -1
	}
	return int(t.owners[slot]) - 1
}

// Continue matches the shards of a new topology (next) with those of the previous one (old), so
// that the caller can keep their connections and queued commands. For example, if old has the
// shards A, B, C and next has C, A, D, it returns from = [2 0 -1] and gone = [1].
//
// from has one element per new shard: its index in the old topology, or -1 if it has no match. gone
// lists the indexes of the old shards that have no match. No old shard is matched twice.
//
// Two shards match if, in order of preference:
//   - They have the same master.
//   - The new master was a replica in the old shard.
//   - They have any other node in common.
//   - The new shard took more slots from that old shard than from any other unmatched one.
func Continue(old, next Topology) (from, gone []int) {
	at := map[string]int{} // maps each node's ID or address to the index of its shard in old
	for i, s := range old.shards {
		for _, n := range s.Nodes {
			at[n.name()] = i
		}
	}
	from = make([]int, len(next.shards))
	taken := make([]bool, len(old.shards))
	claim := func(i int, n Node, asMaster bool) {
		was, known := at[n.name()]
		if known && from[i] < 0 && !taken[was] && (!asMaster || old.shards[was].Nodes[0].name() == n.name()) {
			from[i], taken[was] = was, true
		}
	}
	for i, s := range next.shards {
		from[i] = -1
		claim(i, s.Nodes[0], true)
	}
	for i, s := range next.shards {
		claim(i, s.Nodes[0], false)
	}
	for i, s := range next.shards {
		for _, n := range s.Nodes {
			claim(i, n, false)
		}
	}
	for i, s := range next.shards {
		if from[i] >= 0 {
			continue
		}
		// No old shard was matched by its nodes, so pick the unmatched one that owned the largest
		// share of this shard's slots. A promoted replica may be missing from the old topology,
		// because servers do not list a replica that has received no data yet.
		had, most := make([]int, len(old.shards)+1), 0 // had[j+1] counts slots taken from old shard j
		for _, r := range s.Slots {
			for slot := int(r.First); slot <= int(r.Last); slot++ {
				if was := old.Shard(uint16(slot)) + 1; was > 0 && !taken[was-1] {
					had[was]++
					if had[was] > had[most] {
						most = was
					}
				}
			}
		}
		if most > 0 {
			from[i], taken[most-1] = most-1, true
		}
	}
	for i, t := range taken {
		if !t {
			gone = append(gone, i)
		}
	}
	return from, gone
}

// inheritSlots gives each unassigned hash slot back to the shard that owned it in the old topology,
// so that its commands can still be routed. It modifies the receiver's slot table in place, so call
// it before the topology is shared.
func (t Topology) inheritSlots(old Topology) Topology {
	from, _ := Continue(old, t)
	successor := make([]uint16, len(old.shards)+1)
	for i, was := range from {
		successor[was+1] = uint16(i + 1)
	}
	successor[0] = 0 // slots that were unassigned in old stay unassigned
	for slot, owner := range old.owners {
		if t.owners[slot] == 0 {
			t.owners[slot] = successor[owner] // stays unassigned if the old shard is gone
		}
	}
	return t
}

// bestTopology chooses, among the topologies that several nodes reported, the one in which the most
// hash slots have a master. The caller passes redirected as true if answers[0] comes from the node
// that a command was redirected to. That node is up to date, so it wins ties.
func bestTopology(answers []Topology, redirected bool) Topology {
	var chosen Topology
	votes := -1
	for i, a := range answers {
		agree := 0
		for _, b := range answers {
			if a.sameMasters(b) {
				agree++
			}
		}
		if redirected && i == 0 {
			agree = len(answers) + 1
		}
		// Prefer the answer that covers the most hash slots. In a tie, prefer the redirect target's
		// answer, then the one that most nodes agree with, because a partitioned node keeps
		// reporting the old masters, and then the earliest.
		if a.covered > chosen.covered || a.covered == chosen.covered && agree > votes {
			chosen, votes = a, agree
		}
	}
	return chosen
}

// sameMasters reports whether t and other assign every slot to the same master.
func (t Topology) sameMasters(other Topology) bool {
	for slot := range uint16(Slots) {
		a, b := t.Shard(slot), other.Shard(slot)
		if (a < 0) != (b < 0) || a >= 0 && t.shards[a].Nodes[0].name() != other.shards[b].Nodes[0].name() {
			return false
		}
	}
	return true
}
