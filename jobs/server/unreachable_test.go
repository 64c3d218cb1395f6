package server

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestStatsNameTheNodesThatAreDown(t *testing.T) {
	t.Parallel()
	var all []*Server
	addrs := testserver.FreeAddrs(t, 3)
	for _, addr := range addrs {
		all = append(all, start(t, Options{Addr: addr, Peers: addrs}))
	}
	await := func(unreachable ...string) (s wire.Stats) {
		require.Eventually(t, func() bool {
			c := leaderClient{t: t, servers: all}
			defer c.close()
			frame, _ := c.ask(wire.GetStats{})
			s, _ = wire.ReadStats(frame)
			return len(s.Nodes) == 3 && slices.Equal(unreachable, s.Unreachable)
		}, time.Minute, 50*time.Millisecond)
		return s
	}
	follower := (slices.Index(addrs, await().Node) + 1) % 3
	require.NoError(t, all[follower].Close())
	all = slices.Delete(all, follower, follower+1)
	await(addrs[follower])
}

// A leader that has lost its quorum may lack jobs that a successor has acknowledged.
func TestALeaderWithoutAQuorumServesNoBackup(t *testing.T) {
	t.Parallel()
	addrs := testserver.FreeAddrs(t, 2)
	leader := start(t, Options{Addr: addrs[0], Peers: addrs})
	follower := start(t, Options{Addr: addrs[1], Peers: addrs})
	dialLeader(t, leader, follower)
	if follower.node.Term() != 0 {
		leader, follower = follower, leader
	}

	require.NoError(t, follower.Close())
	status, _ := get(t, "http://"+leader.Addr()+"/backup", "")
	require.Equal(t, http.StatusServiceUnavailable, status)
}
