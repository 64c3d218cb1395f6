package server

import (
	"crypto/tls"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestJobsSurviveLossOfLeaderAndItsDisk(t *testing.T) {
	t.Parallel()
	addrs := testserver.FreeAddrs(t, 3)
	dirs := []string{t.TempDir(), t.TempDir(), t.TempDir()}
	all := make([]*Server, 3)
	begin := func(i int) {
		all[i] = start(t, Options{Dir: dirs[i], Addr: addrs[i], Peers: addrs})
	}
	for i := range all {
		begin(i)
	}
	c := dialLeader(t, all...)
	waitForNodes(t, c, 3)
	for i := range 100 {
		_, err := wire.ReadIndex(c.do(testSubmit(fmt.Sprint(i))))
		require.NoError(t, err)
	}

	lost := -1
	for i, s := range all {
		if s.node.Term() != 0 {
			lost = i
		}
	}
	require.NoError(t, c.Close())
	require.NoError(t, all[lost].Close())
	require.NoError(t, os.RemoveAll(dirs[lost]))
	rest := []*Server{all[(lost+1)%3], all[(lost+2)%3]}
	c = dialLeader(t, rest...)
	_, err := wire.ReadIndex(c.do(testSubmit("7")))
	require.ErrorIs(t, err, wire.Exists)

	begin(lost)
	require.Eventually(t, all[lost].node.Joined, time.Minute, 10*time.Millisecond)
	require.NoError(t, c.Close())
	require.NoError(t, rest[0].Close())
	c = dialLeader(t, all[lost], rest[1])
	page, err := wire.ReadPage(c.do(wire.List{Count: 1000}))
	require.NoError(t, err)
	require.Len(t, page.Jobs, 100, "two nodes of which one is new have all")

	for _, s := range []*Server{all[lost], rest[1]} {
		if s.node.Term() == 0 {
			err := wire.ReadOK(dial(t, s).do(wire.Hello{}))
			require.ErrorIs(t, err, wire.Redirect)
			require.Contains(t, addrs, err.(*wire.Refusal).Addr)
		}
	}
}

// waitForNodes waits until the cluster's stats list n nodes. A node is listed only once it has
// caught up with the log.
func waitForNodes(t *testing.T, c *client, n int) {
	require.Eventually(t, func() bool {
		stats, err := wire.ReadStats(c.do(wire.GetStats{}))
		require.NoError(t, err)
		return len(stats.Nodes) == n
	}, time.Minute, 20*time.Millisecond)
}

func TestASingleNodeBecomesAClusterWhileItServes(t *testing.T) {
	t.Parallel()
	cert := testserver.NewCertificate(t)
	o := Options{Secret: "open sesame", TLS: &tls.Config{Certificates: cert.Server.Certificates, RootCAs: cert.Client.RootCAs}}
	one := start(t, o)
	c := dialLeader(t, one)
	_, err := wire.ReadIndex(c.do(testSubmit("a")))
	require.NoError(t, err)
	addrs := append(testserver.FreeAddrs(t, 2), one.Addr()) // the first peer must join the existing cluster, not found a new one
	for i := range 2 {
		o.Addr, o.Peers = addrs[i], addrs
		other := start(t, o)
		require.Eventually(t, other.node.Joined, time.Minute, 10*time.Millisecond)
	}
	_, err = wire.ReadIndex(c.do(testSubmit("a")))
	require.ErrorIs(t, err, wire.Exists)
	require.ElementsMatch(t, addrs, one.node.Nodes())
}
