package fanout

import (
	"errors"
	"slices"
	"strconv"
	"strings"
)

// Node is one line of CLUSTER NODES.
type Node struct {
	ID        string
	Addr      string // ip:port as announced
	Hostname  string // may be empty
	Epoch     string // changes when a master gains slots
	Slots     [][2]int
	Master    bool
	Failed    bool // a majority of masters cannot reach it
	Migrating bool // the node imports or exports a slot; set only in its report about itself
}

// View is the cluster as one node sees it. Self is authoritative; the rest is gossip and may lag.
type View struct {
	Self  Node
	Nodes []Node // including Self
}

var errMalformed = errors.New("redis: malformed CLUSTER NODES reply")

// ParseView reads the reply of CLUSTER NODES. It leaves out nodes that have not finished joining.
func ParseView(text string) (v View, err error) {
	for line := range strings.Lines(strings.TrimSpace(text)) {
		f := strings.Fields(line)
		if len(f) < 8 {
			return View{}, errMalformed
		}
		flags, endpoint := strings.Split(f[2], ","), strings.Split(f[1]+",", ",")
		n := Node{ID: f[0], Hostname: endpoint[1], Epoch: f[6], Master: slices.Contains(flags, "master"), Failed: slices.Contains(flags, "fail")}
		n.Addr, _, _ = strings.Cut(endpoint[0], "@")
		for _, slots := range f[8:] {
			if slots[0] == '[' {
				n.Migrating = true
				continue
			}
			bounds := strings.Split(slots, "-")
			first, errFirst := strconv.Atoi(bounds[0])
			last, errLast := strconv.Atoi(bounds[len(bounds)-1])
			if errFirst != nil || errLast != nil {
				return View{}, errMalformed
			}
			n.Slots = append(n.Slots, [2]int{first, last})
		}
		if slices.Contains(flags, "myself") {
			v.Self = n
		}
		if !slices.Contains(flags, "handshake") {
			v.Nodes = append(v.Nodes, n)
		}
	}
	if v.Self.ID == "" {
		return View{}, errMalformed
	}
	return v, nil
}

// Coverage checks the slots that each node claims for itself in its own view. The views must come
// from distinct nodes. complete is true if the claims cover as many slots as any single view lists
// for the whole cluster. settled is true if no slot is claimed twice or is migrating.
func Coverage(views []View) (complete, settled bool) {
	var claims [][2]int
	assigned, settled := 0, true
	for _, v := range views {
		claims = append(claims, v.Self.Slots...)
		settled = settled && !v.Self.Migrating
		sum := 0
		for _, n := range v.Nodes {
			for _, r := range n.Slots {
				sum += r[1] - r[0] + 1
			}
		}
		assigned = max(assigned, sum)
	}
	slices.SortFunc(claims, func(a, b [2]int) int { return a[0] - b[0] })
	claimed, next := 0, 0
	for _, r := range claims {
		settled = settled && r[0] >= next
		claimed += max(r[1]+1-max(r[0], next), 0)
		next = max(next, r[1]+1)
	}
	return claimed > 0 && claimed >= assigned, settled
}

// SameSlots reports whether no key can have moved between two reports of a node about itself.
func SameSlots(before, after Node) bool {
	return !after.Migrating && before.Epoch == after.Epoch && slices.Equal(before.Slots, after.Slots)
}
