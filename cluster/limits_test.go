package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
)

// Each limit admits its value, and not one more.
func TestLimitsAdmitTheirValueAndNoMore(t *testing.T) {
	for name, limit := range map[string]struct {
		value int
		try   func(t *testing.T, n int) (admitted int)
	}{
		"listed addresses":         {cluster.MaxAddrs, parsedOf},
		"learned Sentinels":        {cluster.MaxAddrs, learnedOf},
		"seeds":                    {cluster.MaxAddrs, seedsAskedOf},
		"nodes of a lost cluster":  {cluster.MaxAddrs, lostNodesAskedOf},
		"nodes beyond the refusal": {cluster.MaxAddrs, furtherNodesAskedOf},
		"slots":                    {cluster.Slots, slotsOf},
	} {
		t.Run(name, func(t *testing.T) {
			for _, n := range []int{limit.value, limit.value + 1} {
				synctest.Test(t, func(t *testing.T) { require.Equal(t, limit.value, limit.try(t, n), "of %d", n) })
			}
		})
	}
}

func TestAddressAtEachBound(t *testing.T) {
	for valid, invalid := range map[string]string{
		"a:1":                    "a:0",
		"a:65535":                "a:65536",
		strings.Repeat("a", 255): strings.Repeat("a", 256),
		"a!":                     "a\x20b",
		"a~":                     "a\x7f",
	} {
		addrs, dropped := cluster.ParseAddrs([]string{valid, invalid}, 1)
		require.Len(t, dropped, 1, invalid)
		require.Len(t, addrs, 1, valid)
		require.True(t, strings.HasPrefix(addrs[0], valid), valid)
	}
}

func hosts(n int) (addrs []string) {
	for i := range n {
		addrs = append(addrs, fmt.Sprintf("host%d:1", i))
	}
	return addrs
}

// addrSet collects the addresses that are asked.
type addrSet struct{ sync.Map }

// take returns the number of addresses, and forgets them.
func (s *addrSet) take() (n int) {
	for range s.Range {
		n++
	}
	s.Clear()
	return n
}

func parsedOf(t *testing.T, n int) int {
	addrs, dropped := cluster.ParseAddrs(hosts(n), 1)
	require.Len(t, dropped, n-len(addrs))
	return len(addrs)
}

// learnedOf returns how many of n Sentinels are asked, if the configured one names them.
func learnedOf(t *testing.T, n int) int {
	var asked addrSet
	s := cluster.NewSentinel(cluster.SentinelOptions{Sentinels: []string{"s:1"}, Ask: func(_ context.Context, addr string) (cluster.Master, error) {
		if addr == "s:1" {
			return cluster.Master{Addr: "a:1", Sentinels: hosts(n)}, nil
		}
		asked.Store(addr, true)
		return cluster.Master{}, errRefused
	}})
	defer s.Close()

	for range 2 {
		_, err := s.Find(t.Context(), true)
		require.NoError(t, err)
	}
	return asked.take()
}

func seedsAskedOf(t *testing.T, n int) int {
	var asked addrSet
	r := cluster.NewRefresher(cluster.RefresherOptions{Seeds: hosts(n), Ask: func(_ context.Context, addr string) (cluster.Topology, error) {
		asked.Store(addr, true)
		return cluster.Topology{}, errRefused
	}})
	defer r.Close()

	_, err := r.Wait(t.Context())
	require.ErrorIs(t, err, errRefused)
	return asked.take()
}

// lostNodesAskedOf returns how many of n nodes are asked, once a sample of them has been unreachable.
func lostNodesAskedOf(t *testing.T, n int) int { return failingNodesAsked(t, n, errRefused)[1] }

// furtherNodesAskedOf returns how many of n more nodes are asked, if a sample of three refuses the
// client. Once the cluster is lost, the sample is as large as the limit, and no more are asked.
func furtherNodesAskedOf(t *testing.T, n int) int {
	asked := failingNodesAsked(t, 3+n, wrongPassword)
	require.Equal(t, cluster.MaxAddrs, asked[1])
	return asked[0] - 3
}

// failingNodesAsked returns how many of n nodes are asked in each of two polls, in which all servers fail.
func failingNodesAsked(t *testing.T, n int, failure error) (counts [2]int) {
	shard := cluster.Shard{Slots: []cluster.Range{{Last: cluster.Slots - 1}}}
	for _, addr := range hosts(n) {
		shard.Nodes = append(shard.Nodes, cluster.Node{ID: addr, Addr: addr})
	}

	var asked addrSet
	var err error
	r := cluster.NewRefresher(cluster.RefresherOptions{Seeds: []string{"s:1"}, Ask: func(_ context.Context, addr string) (cluster.Topology, error) {
		if err == nil {
			return cluster.NewTopology([]cluster.Shard{shard}), nil
		}
		if addr != "s:1" {
			asked.Store(addr, true)
		}
		return cluster.Topology{}, err
	}})
	defer r.Close()
	waitFor(t, r)

	err = failure
	for i := range counts {
		_, got := r.Wait(t.Context())
		require.ErrorIs(t, got, failure)
		counts[i] = asked.take()
	}
	return counts
}

func slotsOf(t *testing.T, n int) int {
	got := topology(fmt.Sprintf("a=0-%d", n-1))
	require.Equal(t, "a -", masters(got, cluster.Slots-1, cluster.Slots))
	return got.Covered()
}
