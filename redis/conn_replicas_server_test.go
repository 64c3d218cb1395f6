package redis

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

// WAIT covers only the writes of its own connection. On any other connection it would count a
// paused replica as up to date.
func TestWaitNeverConfirmsTheWriteOfAnotherConnection(t *testing.T) {
	topologyTest(t)
	master, replica := replicatedPair(t)
	c := connect(t, Options{Addr: master.Addr()})
	conn, err := c.Lend(bg)
	require.NoError(t, err)
	require.NoError(t, conn.Do(bg, Set("k", 1)))
	n, err := Ask(bg, conn, split("WAIT 1 60000"), (*Cmd).Int64)
	require.NoError(t, err)
	require.EqualValues(t, 1, n)
	conn.Close()

	replica.Stop()
	do(t, c, Set("k", 2))
	none := split("WAIT 0 0")
	require.NoError(t, c.Blocking(bg, none))
	n, err = none.Int64()
	require.NoError(t, err)
	require.Zero(t, n)

	refused := func(err error) {
		t.Helper()
		require.ErrorContains(t, err, "DoAndWait")
		require.Equal(t, fdengine.NotSent, fdengine.FateOf(err))
	}
	for _, line := range []string{"WAIT 1 300", "waitaof 0 1 300", "WAITAOF 1 0 300"} {
		refused(c.Blocking(bg, split(line)))
		conn, err := c.Lend(bg)
		require.NoError(t, err)
		refused(conn.Do(bg, split(line)))
		require.NoError(t, conn.Do(bg, Get("k")))
		require.NoError(t, conn.Do(bg, NewTx(Get("k"))))
		require.Error(t, conn.Do(bg, LPush("k", "wrong type")))
		refused(conn.Do(bg, split(line)))
		conn.Close()
		refused(c.Do(bg, split(line)))
		refused(c.Do(bg, NewTx(Set("k", 3), split(line))))
	}
}

func TestDoAndWaitReportsReplicaAcks(t *testing.T) {
	topologyTest(t)
	master, replica := replicatedPair(t, "--appendonly", "yes")
	c := clientFactory(t, New, Options{Addrs: []string{master.Addr(), replica.Addr()}})()
	one := WaitOptions{Replicas: 1, Timeout: time.Minute}
	unconfirmed := func(acks Acks, err error) {
		t.Helper()
		require.Zero(t, acks.Replicas)
		require.ErrorIs(t, err, ErrUnconfirmed)
		require.Equal(t, fdengine.Answered, fdengine.FateOf(err))
		require.NotErrorIs(t, err, fdengine.ErrNotSent)
		require.NotErrorIs(t, err, fdengine.ErrMaybeExecuted)
	}
	acks, err := c.DoAndWait(bg, NewTx(Incr("n"), Incr("n")), one)
	require.NoError(t, err)
	require.Equal(t, Acks{Replicas: 1}, acks)
	require.Equal(t, "2", replica.Text("GET", "n"))

	acks, err = c.DoAndWait(bg, Incr("n"), WaitOptions{Replicas: 1, ReplicaFsync: true, LocalFsync: true, Timeout: time.Minute})
	if master.Has("WAITAOF") {
		require.NoError(t, err)
		require.Equal(t, Acks{Replicas: 1, LocalFsync: true}, acks)
	} else {
		unconfirmed(acks, err)
	}

	_, err = c.DoAndWait(bg, Get("n"), one)
	require.ErrorIs(t, err, fdengine.ErrNotSent)
	_, err = c.DoAndWait(bg, Incr("n"), WaitOptions{})
	require.ErrorIs(t, err, fdengine.ErrNotSent)
	_, err = c.DoAndWait(bg, LPush("n", 1), one)
	require.Equal(t, "WRONGTYPE", codeOf(err))

	replica.Stop()
	unconfirmed(c.DoAndWait(bg, Incr("n"), WaitOptions{Replicas: 1, Timeout: time.Microsecond}))
	require.Equal(t, "4", master.Text("GET", "n"))
	replica.Cont()

	// A demotion interrupts WAIT with a retryable refusal, but the write has run and must not be
	// retried.
	done := make(chan struct{})
	go func() {
		defer close(done)
		acks, err = c.DoAndWait(bg, Incr("n"), WaitOptions{Replicas: 2, Timeout: -1})
	}()
	awaitBlocked(t, master, 1)
	require.Eventually(t, func() bool { return replica.Text("GET", "n") == "5" }, time.Minute, time.Millisecond)
	replica.Text("REPLICAOF", "NO", "ONE")
	makeReplica(master, replica)
	<-done
	unconfirmed(acks, err)
	require.Equal(t, "5", replica.Text("GET", "n"))
}

func TestDoAndWaitReportsFsyncs(t *testing.T) {
	topologyTest(t)
	master, _ := replicatedPairOf(t, withWaitAOF(t), "--appendonly", "yes")
	o := WaitOptions{Replicas: 1, ReplicaFsync: true, LocalFsync: true, Timeout: time.Minute}
	acks, err := connect(t, Options{Addr: master.Addr()}).DoAndWait(bg, Incr("n"), o)
	require.NoError(t, err)
	require.Equal(t, Acks{Replicas: 1, LocalFsync: true}, acks)
}

func TestDoAndWaitFollowsRedirects(t *testing.T) {
	topologyTest(t)
	nodes, client := stableCluster(t)
	c := client()
	from := nodes.Nodes[0]
	to := nodes.Nodes[1]
	replica := nodes.Nodes[4]
	writes := 0
	write := func(prefix string) {
		for _, cmd := range []fdengine.Command{
			Incr(prefix + "cmd"), NewTx(Incr(prefix + "tx")), NewCmd("EVAL", "return redis.call('INCR', KEYS[1])", 1, prefix+"script"),
		} {
			acks, err := c.DoAndWait(bg, cmd, WaitOptions{Replicas: 1, Timeout: time.Minute})
			require.NoError(t, err, "%v", cmd)
			require.Equal(t, 1, acks.Replicas)
			writes++
			require.Contains(t, replica.Text("INFO", "commandstats"), fmt.Sprintf("cmdstat_incr:calls=%d,", writes))
		}
	}
	to.Text("CLUSTER", "SETSLOT", "0", "IMPORTING", from.Text("CLUSTER", "MYID"))
	from.Text("CLUSTER", "SETSLOT", "0", "MIGRATING", to.Text("CLUSTER", "MYID"))
	write(dedicatedTag + "ask")
	nodes.MoveSlots(0, 0, from, to)
	write(dedicatedTag + "moved")
}
