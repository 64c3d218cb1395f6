package redis

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// holdDedicated opens each kind of dedicated connection to the old server, each on an otherwise
// idle client. The returned function checks that all of them have failed or have moved to the
// server that is passed to it.
func holdDedicated(t *testing.T, client func() *Client, old *testserver.Redis) (verify func(next *testserver.Redis)) {
	const tag = dedicatedTag
	require.Zero(t, cluster.Slot([]byte(tag)))
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	async := func(f func() error) <-chan error {
		result := make(chan error, 1)
		go func() { result <- f() }()
		return result
	}
	lend := func() *Conn {
		conn, err := client().Lend(ctx)
		require.NoError(t, err)
		require.NoError(t, conn.Do(ctx, NewCmd("WATCH", tag+"watched")))
		t.Cleanup(conn.Close)
		return conn
	}

	blocker, closing := client(), client()
	popped := async(func() error { return blocker.Blocking(ctx, NewCmd("BLPOP", tag+"list", 0)) })
	drained := async(func() error { return closing.Blocking(ctx, NewCmd("BLPOP", tag+"empty", 0)) })
	awaitBlocked(t, old, 2)
	shutdown := async(func() error { _, err := closing.Shutdown(ctx); return err })
	watching := lend()
	raw, _ := lend().NetConn()
	require.NoError(t, raw.SetReadDeadline(time.Time{}))
	sub, err := client().Subscribe(ctx, tag+"news")
	require.NoError(t, err)
	require.Equal(t, "["+tag+"news 1]", old.Text("PUBSUB", "NUMSUB", tag+"news"))
	consumer, err := NewStreamConsumer(client(), StreamOptions{Stream: tag + "jobs", Group: "g", Name: "n"})
	require.NoError(t, err)
	reserved := async(func() error { _, err := consumer.Reserve(ctx); return err })
	awaitBlocked(t, old, 3)

	return func(next *testserver.Redis) {
		defer time.AfterFunc(followLimit, cancel).Stop()
		_ = raw.SetReadDeadline(time.Now().Add(followLimit)) // fails if the connection is already closed
		_, err := raw.Read(make([]byte, 1))
		require.Error(t, err)
		require.NotErrorIs(t, err, os.ErrDeadlineExceeded, "the raw connection stayed open")

		require.Eventually(t, func() bool {
			_, err := next.Do("RPUSH", tag+"list", "x")
			if err == nil {
				_, err = next.Do("XADD", tag+"jobs", "*", "f", "v")
			}
			return err == nil
		}, time.Minute, 10*time.Millisecond)
		if err := <-popped; err != nil {
			requireMaybe(t, err)
			require.NotErrorIs(t, err, fdengine.ErrClosed)
			require.Positive(t, next.Int("LLEN", tag+"list"), "a BLPOP in doubt was resent")
		}
		require.Error(t, <-drained)
		require.NoError(t, <-shutdown)
		require.NoError(t, <-reserved)

		err = watching.Do(ctx, NewTx(Set(tag+"watched", 1)))
		require.NotErrorIs(t, err, fdengine.ErrClosed)
		if fdengine.FateOf(err) != fdengine.MaybeExecuted {
			require.ErrorIs(t, err, ErrTxAborted)
		}

		m, err := sub.Receive(ctx)
		require.NoError(t, err)
		require.NotNil(t, m.Missed)
		next.Text("PUBLISH", tag+"news", "moved")
		m, err = sub.Receive(ctx)
		require.NoError(t, err)
		require.Equal(t, "moved", string(m.Payload))
	}
}

// Dedicated connections must notice a failover without help from the shared connection. Otherwise a
// BLPOP would block forever on a paused master.
func TestDedicatedConnectionsFollowAListOfAddresses(t *testing.T) {
	topologyTest(t)
	for name, fault := range map[string]func(old, next *testserver.Redis){
		"halted":  func(old, _ *testserver.Redis) { old.Stop() },
		"killed":  func(old, _ *testserver.Redis) { old.Kill9() },
		"demoted": makeReplica,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			old, next := replicatedPair(t)
			verify := holdDedicated(t, clientFactory(t, New, Options{Addrs: []string{old.Addr(), next.Addr()}}), old)
			next.Text("REPLICAOF", "NO", "ONE")
			fault(old, next)
			verify(next)
		})
	}
}

func TestDedicatedConnectionsFollowSentinels(t *testing.T) {
	topologyTest(t)
	s := testserver.StartSentinel(t)
	verify := holdDedicated(t, clientFactory(t, New, Options{Addrs: s.Addrs(), MasterName: testserver.PrimaryName}), s.Nodes[0])
	s.Nodes[0].Stop()
	next, _ := s.AwaitPrimary(s.Nodes[0])
	verify(next)
}

func TestDedicatedConnectionsFollowACluster(t *testing.T) {
	topologyTest(t)
	nodes, client := stableCluster(t)
	first, second := nodes.Nodes[0], nodes.Nodes[3]
	step := func(name string, old, next *testserver.Redis, fault func()) {
		var clients []*Client
		t.Log(name)
		verify := holdDedicated(t, func() *Client {
			clients = append(clients, client())
			return clients[len(clients)-1]
		}, old)
		fault()
		verify(next)
		for _, c := range clients {
			_ = c.Close()
			<-c.Done()
		}
		next.Text("FLUSHALL")
	}
	step("demoted", first, second, func() { nodes.Failover(0); nodes.AwaitHealthy() })
	added := nodes.Add(nil)
	nodes.MoveSlots(0, 0, second, added)
	step("removed but still running", added, second, func() { nodes.MoveSlots(0, 0, added, second) })
	step("halted", second, first, func() {
		second.Stop()
		first.Text("CLUSTER", "FAILOVER", "TAKEOVER")
		nodes.AwaitMaster(0, second)
	})
}

func TestMonitoringAHealthyMasterReusesOneConnection(t *testing.T) {
	topologyTest(t)
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	sub, err := clientFactory(t, New, Options{Addrs: []string{s.Addr()}})().Subscribe(bg, "news")
	require.NoError(t, err)
	probed := func() bool {
		for line := range strings.Lines(s.Text("CLIENT", "LIST")) {
			// The server counts whole seconds, so after a probe at the end of one, idle is 0 only for an instant.
			var age, idle int
			_, times, _ := strings.Cut(line, " age=")
			if _, err := fmt.Sscanf(times, "%d idle=%d", &age, &idle); err == nil && strings.Contains(line, "cmd=hello") && age-idle >= 2 {
				return true
			}
		}
		return false
	}
	require.Eventually(t, probed, time.Minute, 20*time.Millisecond)
	require.Equal(t, 1, s.Int("PUBLISH", "news", "m"))
	m, err := sub.Receive(bg)
	require.NoError(t, err)
	require.Nil(t, m.Missed)
	require.NoError(t, sub.Close())
	require.Eventually(t, func() bool { return !strings.Contains(s.Text("CLIENT", "LIST"), "cmd=hello") }, time.Minute, 20*time.Millisecond)
}
