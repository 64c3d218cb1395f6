package cluster_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
)

// topology parses space-separated rows such as "a,a2=0-99,200", in which master a and its replica
// a2 serve slots 0 to 99 and 200. Node a gets the address "a:1"; written as "a!", it gets none.
func topology(rows string) cluster.Topology { return cluster.NewTopology(shardsOf(rows)) }

func shardsOf(rows string) (shards []cluster.Shard) {
	for row := range strings.FieldsSeq(rows) {
		nodes, slots, _ := strings.Cut(row, "=")
		var s cluster.Shard
		for name := range strings.SplitSeq(nodes, ",") {
			if id, none := strings.CutSuffix(name, "!"); none {
				s.Nodes = append(s.Nodes, cluster.Node{ID: id})
			} else {
				s.Nodes = append(s.Nodes, cluster.Node{ID: id, Addr: id + ":1"})
			}
		}
		for part := range strings.SplitSeq(slots, ",") {
			var r cluster.Range
			if n, _ := fmt.Sscanf(part, "%d-%d", &r.First, &r.Last); n == 1 {
				r.Last = r.First
			}
			s.Slots = append(s.Slots, r)
		}
		shards = append(shards, s)
	}
	return shards
}

const (
	fullView     = "a,a2=0-8191 b,b2=8192-16383"
	failoverView = "a2,a=0-8191 b,b2=8192-16383" // fullView after a failover from a to a2
	partialView  = "a,a2=0-8191"
)

// masters returns the space-separated IDs of the masters that own slots, with "-" for an unassigned
// slot.
func masters(t cluster.Topology, slots ...uint16) string {
	var names []string
	for _, slot := range slots {
		name := "-"
		if i := t.Shard(slot); i >= 0 {
			name = t.Shards()[i].Nodes[0].ID
		}
		names = append(names, name)
	}
	return strings.Join(names, " ")
}

func TestTopologyMapsSlotsToShards(t *testing.T) {
	for _, tc := range []struct {
		rows    string
		shards  int
		covered int
		owners  string // masters of slots 0, 99, 100 and 16383
	}{
		{"", 0, 0, "- - - -"},
		{fullView, 2, 16384, "a a a b"},
		{"b=100-16383 a=0-99", 2, 16384, "a a b b"},
		{"a=0-99 b=100-200 a=201-16383", 2, 16384, "a a b a"},
		{"a=0-99 b=99-100", 2, 101, "a a b -"},
		{"a=5-4 a=100-65535", 1, 16284, "- - a a"},
		{"a!,a2=0-99 b=100", 2, 1, "a a b -"}, // a master without an address covers no slots
	} {
		got := topology(tc.rows)
		require.Len(t, got.Shards(), tc.shards, tc.rows)
		require.Equal(t, tc.covered, got.Covered(), tc.rows)
		require.Equal(t, tc.owners, masters(got, 0, 99, 100, 16383), tc.rows)
		require.Equal(t, -1, got.Shard(16384))
	}
	require.Equal(t, -1, cluster.Topology{}.Shard(0))
	require.Equal(t, []string{"a2:1"}, topology("a!,a2=0").Shards()[0].Addrs())
	require.Equal(t, topology("a,a2,a3=0-9 b=10"), topology("b=10 a,a3,a2=0-9"), "servers list in any order")
}

// NewTopology ignores what has no identity, and leaves its argument as it was.
func TestNewTopologyToleratesOddRows(t *testing.T) {
	rows := func() []cluster.Shard {
		return append(shardsOf("b=10 !,x=5 a,a3,!,a2=0"), cluster.Shard{Slots: []cluster.Range{{First: 7, Last: 7}}})
	}

	given := rows()
	got := cluster.NewTopology(given)
	require.Equal(t, shardsOf("a,a2,a3=0 b=10"), got.Shards())
	require.Equal(t, rows(), given)
}

func TestEmptyIDNamesNoNode(t *testing.T) {
	withoutIDs := cluster.NewTopology([]cluster.Shard{{Nodes: []cluster.Node{{Addr: "a:1"}}}})
	require.False(t, withoutIDs.HasNode(""))
}

func TestContinueMatchesOldAndNewShards(t *testing.T) {
	for name, tc := range map[string]struct {
		old, next string
		from      []int
		gone      []int
	}{
		"the first topology":              {"", fullView, []int{-1, -1}, nil},
		"nothing has changed":             {fullView, fullView, []int{0, 1}, nil},
		"a failover":                      {fullView, failoverView, []int{0, 1}, nil},
		"the dead master is forgotten":    {fullView, "a2=0-8191 b=8192-16383", []int{0, 1}, nil},
		"the shards change places":        {fullView, "b=0-99 a=100-16383", []int{1, 0}, nil},
		"a new shard":                     {fullView, "a=0-99 c=100-199 b=200-16383", []int{0, -1, 1}, nil},
		"a shard loses all its slots":     {fullView, "a=0-16383", []int{0}, []int{1}},
		"a removed shard's replica moves": {fullView, "a,a2,b2=0-16383", []int{0}, []int{1}},
		"a replica moves elsewhere":       {"a,a2,a3=0-99 b=100", "a,a2=0-99 b,a3=100", []int{0, 1}, nil},
		"a moved replica is promoted":     {"a,a2,a3=0-99 b=100", "a,a2=0-99 a3,b=100", []int{0, 1}, nil},
		"a shard splits":                  {"a,a2=0-99", "a=0-9 a2=10-99", []int{0, -1}, nil},
		"a shard splits, replica first":   {"a,a2=0-99", "a2=0-9 a=10-99", []int{-1, 0}, nil},
		"a promotion beats a common node": {"a,a2,a3=0-99", "x,a3=0-9 a2=10-99", []int{-1, 0}, nil},
		"a promotion beats the slots":     {"a,a2=0-99 b=100", "x=0-99 a2=100", []int{-1, 0}, []int{1}},
		"a common node beats the slots":   {"a,a2=0-99 b=100", "x=0-99 y,a2=100", []int{-1, 0}, []int{1}},
		"a single slot changes hands":     {"a=0-99 b=100", "a=0-99 x=100", []int{0, 1}, nil},
		"only the address is new":         {"a!=0-99", "a=0-99", []int{0}, nil},
		"unknown nodes take over":         {fullView, "x=0-8191 b=8192-16383", []int{0, 1}, nil},
		"another cluster":                 {fullView, "x=0-99 y=100-16383", []int{0, 1}, nil},
		"another cluster, fewer shards":   {fullView, "x=0-16383", []int{0}, []int{1}},
	} {
		from, gone := cluster.Continue(topology(tc.old), topology(tc.next))
		require.Equal(t, tc.from, from, name)
		require.Equal(t, tc.gone, gone, name)
	}
}

func TestBestTopologyPrefersMostSlots(t *testing.T) {
	for name, tc := range map[string]struct {
		answers    []string
		redirected bool
		want       int
	}{
		"one":                            {[]string{partialView}, false, 0},
		"most slots":                     {[]string{partialView, fullView, ""}, false, 1},
		"most slots, despite a redirect": {[]string{partialView, fullView}, true, 1},
		"a tie: the redirect target":     {[]string{failoverView, fullView, fullView}, true, 0},
		"a tie: the majority":            {[]string{fullView, failoverView, failoverView}, false, 1},
		"a tie of all":                   {[]string{failoverView, fullView}, false, 0},
		"the same two, listed last":      {[]string{failoverView, partialView, partialView}, false, 0},
		"a tie beside a partial target":  {[]string{partialView, fullView, failoverView, failoverView}, true, 2},
		"two partitioned nodes agree":    {[]string{partialView, partialView, failoverView}, false, 2},
	} {
		var answers []cluster.Topology
		for _, rows := range tc.answers {
			answers = append(answers, topology(rows))
		}
		require.Equal(t, answers[tc.want], cluster.Best(answers, tc.redirected), name)
	}
}
