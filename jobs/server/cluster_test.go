package server

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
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
	c := &leaderClient{t: t, servers: all}
	waitForNodes(t, c, 3)
	jobs := tally.Count(20, 100)
	for i := range jobs {
		frame, resent := c.ask(testSubmit(fmt.Sprint(i)))
		if err := submitError(frame); !resent || !errors.Is(err, wire.Exists) {
			require.NoError(t, err)
		}
	}

	lost := -1
	require.Eventually(t, func() bool {
		lost = slices.IndexFunc(all, func(s *Server) bool { return s.node.Term() != 0 })
		return lost >= 0
	}, time.Minute, 10*time.Millisecond)
	c.close()
	require.NoError(t, all[lost].Close())
	require.NoError(t, os.RemoveAll(dirs[lost]))
	rest := []*Server{all[(lost+1)%3], all[(lost+2)%3]}
	c.servers = rest
	frame, _ := c.ask(testSubmit("7"))
	require.ErrorIs(t, submitError(frame), wire.Exists)

	begin(lost)
	require.Eventually(t, all[lost].node.Joined, time.Minute, 10*time.Millisecond)
	c.close()
	require.NoError(t, rest[0].Close())
	c.servers = []*Server{all[lost], rest[1]}
	frame, _ = c.ask(wire.List{Count: 1000})
	page, err := wire.ReadPage(frame)
	require.NoError(t, err)
	require.Len(t, page.Jobs, jobs, "two nodes of which one is new have all")

	// The follower names the leader, except during an election.
	var redirect *wire.Refusal
	require.Eventually(t, func() bool {
		return slices.ContainsFunc(c.servers, func(s *Server) bool {
			conn := dial(t, s)
			defer conn.Close()
			return errors.As(wire.ReadOK(conn.do(wire.Hello{})), &redirect) && redirect.Word == wire.Redirect
		})
	}, time.Minute, 10*time.Millisecond)
	require.Contains(t, addrs, redirect.Addr)
}

// leaderClient follows the leader of a cluster. Any stall longer than Options.Failover deposes one.
type leaderClient struct {
	t       *testing.T
	servers []*Server
	conn    *client // nil until the next request
}

// ask returns the leader's reply to q. If the leader is deposed meanwhile, it asks the next one.
func (c *leaderClient) ask(q wire.Request) (frame []byte, resent bool) {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); resent = true {
		if c.conn == nil {
			c.conn = dialLeader(c.t, c.servers...)
		}
		_, _ = c.conn.Write(q.Append(nil)) // if it fails, so does the read
		frame, err := c.conn.read()
		if err == nil && !isFromDeposedLeader(frame) {
			return frame, resent
		}
		c.close()
	}
	require.FailNow(c.t, "no leader has answered")
	return nil, resent
}

func (c *leaderClient) close() {
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}

func isFromDeposedLeader(frame []byte) bool {
	refusal, ok := errors.AsType[*wire.Refusal](wire.ReadOK(frame))
	return ok && slices.Contains([]wire.Word{wire.Uncertain, wire.Redirect, wire.NoMaster, wire.NotReady}, refusal.Word)
}

// waitForNodes waits until the cluster's stats list n nodes. A node is listed only once it has
// caught up with the log.
func waitForNodes(t *testing.T, c *leaderClient, n int) {
	require.Eventually(t, func() bool {
		frame, _ := c.ask(wire.GetStats{})
		stats, err := wire.ReadStats(frame)
		require.NoError(t, err)
		return len(stats.Nodes) == n
	}, time.Minute, 20*time.Millisecond)
}

func TestASingleNodeBecomesAClusterWhileItServes(t *testing.T) {
	t.Parallel()
	cert := testserver.NewCertificate(t)
	o := Options{Secret: "open sesame", TLS: &tls.Config{Certificates: cert.Server.Certificates, RootCAs: cert.Client.RootCAs}}
	o.Failover = time.Minute // an election would close the connection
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
