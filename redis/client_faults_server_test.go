package redis

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// During a migration, a missing watched key draws an ASK to the importing master. The transaction
// must not run there: keys that have not migrated yet would read as missing, and writes would
// duplicate them.
func TestWatchSeesUnmigratedKeysOfItsSlot(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t)
	require.NoError(t, c.Do(bg, Set("{a}balance", 100)))
	finish := beginMove(nodes, "a")
	source := nodes.Master(slotOfKey("a"))
	done := make(chan error, 1)
	go func() {
		done <- c.Watch(bg, func(tx *Conn) error { return tx.Do(bg, NewTx(NewCmd("INCRBY", "{a}balance", 10))) }, "{a}lock")
	}()
	// Wait for a second ASK, which shows that Watch retried on the slot's old master.
	pollUntil(t, func() bool {
		return len(done) > 0 || counterOf(source, "errorstats", "errorstat_ASK:count") >= 2
	})
	finish()
	require.NoError(t, <-done)
	n, err := Ask(bg, c, Get("{a}balance"), (*Cmd).Int64)
	require.NoError(t, err)
	require.EqualValues(t, 110, n)
}

// Without EXEC, the connection stays inside MULTI. If it were kept, other callers' commands would
// be answered with QUEUED, appear to succeed, and never run.
func TestFailedExecDoesNotLeaveConnectionInMulti(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, "its client does not connect to a server without EXEC")
	s := start(t, testserver.RedisOptions{Args: []string{"--rename-command", "EXEC", "other"}})
	c := connect(t, Options{Addr: s.Addr()})
	require.Error(t, c.Do(bg, NewTx(Set("a", 1))))
	require.NoError(t, c.Do(bg, Set("b", 1)))
	require.Equal(t, "1", s.Text("GET", "b"))
}

// In a cluster, RediSearch and RedisTimeSeries commands query the other masters. Inside MULTI they
// fail with "Cannot perform `FT.SEARCH`: Cannot block".
func TestClusterDoesNotWrapModuleCommandInMulti(t *testing.T) {
	sent := wrapForCluster(NewCmd("FT.SEARCH", "index", "*"))
	request, err := sent.AppendRequest(nil)
	require.NoError(t, err)
	require.NotContains(t, string(request), "MULTI")
}

// Masters are ordered by slot, so a migration can reorder them. A scan cursor must keep referring
// to the same master.
func TestScanSurvivesReorderingOfMasters(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t)
	missing := map[string]bool{}
	var cmds []*Cmd
	for i := range 5000 {
		// Skip the keys of slot 0, which this test migrates.
		if key := strconv.Itoa(i); cluster.Slot([]byte(key)) > 0 {
			missing[key] = true
			cmds = append(cmds, Set(key, 1))
		}
	}
	require.NoError(t, c.DoBatch(bg, cmds, nil))
	seen := 0
	for key, err := range c.ScanIter(bg, ScanArgs{Match: "*"}) {
		require.NoError(t, err)
		delete(missing, key)
		seen++
		if seen == 1 {
			first := c.Masters()[0]
			nodes.MoveSlots(0, 0, nodes.Master(0), nodes.Master(cluster.Slots-1))
			c.router.refresher.Refresh("")
			require.Eventually(t, func() bool { return c.Masters()[0] != first }, followLimit, time.Millisecond)
		}
	}
	require.Empty(t, missing)
}

// After a slot has moved, the old master sends no invalidation when a key that was cached as
// missing is created on the new master.
func TestCachedNullExpiresSoonAfterSlotMoves(t *testing.T) {
	t.Parallel()
	nodes, _ := startCluster(t)
	c, err := NewCluster(Options{Addrs: nodes.Addrs(), CacheBytes: 1 << 20})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	read := func() error { _, err := Ask(bg, c.Cached(time.Hour), Get("a"), (*Cmd).Text); return err }
	require.Eventually(t, func() bool { return errors.Is(read(), Nil) && c.Stats().Cache.Hits > 0 }, followLimit, time.Millisecond)
	slot := int(cluster.Slot([]byte("a")))
	to := nodes.Master((slot + cluster.Slots/2) % cluster.Slots)
	nodes.MoveSlots(slot, slot, nodes.Master(slot), to)
	to.Text("SET", "a", "new")
	for stale := 0; errors.Is(read(), Nil); stale++ {
		require.Less(t, stale, 200, "stale reads, 10 ms apart")
		time.Sleep(10 * time.Millisecond)
	}
}

// For an invalid argument, a cluster client must return an error as a standalone client does, and
// not panic.
func TestInvalidArgumentDoesNotPanicInCluster(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true})
	c, err := NewCluster(Options{Addr: s.Addr()})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	for _, cmd := range []*Cmd{NewCmd("GET", nil), NewCmd("SCAN"), NewCmd("SCAN", nil), NewCmd("SCAN", 0, "MATCH", nil)} {
		require.NotPanics(t, func() { require.Error(t, c.Do(bg, cmd)) }, "%v", cmd)
		require.NotPanics(t, func() { require.Error(t, c.DoBatch(bg, []*Cmd{cmd}, nil)) }, "%v", cmd)
		require.NotPanics(t, func() { require.Error(t, c.Do(bg, NewTx(cmd))) }, "%v", cmd)
	}
}

// A Cmd made from a parsed request must not append its new arguments over the next request in the
// buffer.
func TestCmdFromRequestDoesNotOverwriteNextRequest(t *testing.T) {
	buf := []byte("*2\r\n$3\r\nGET\r\n$1\r\na\r\n*2\r\n$3\r\nGET\r\n$1\r\nb\r\n")
	first, n, err := ParseRequest(buf)
	require.NoError(t, err)
	first.Cmd().Arg("more")
	next, _, err := ParseRequest(buf[n:])
	require.NoError(t, err)
	key, _ := next.Key()
	require.Equal(t, "b", string(key))
}

// The wait for a dedicated connection is bounded by MaxOutage, even if DialTimeout is longer.
func TestMaxOutageBoundsDedicatedDial(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	o := Options{Addr: s.Addr()}
	o.DialTimeout, o.Engine.ReadTimeout = time.Hour, time.Hour // only MaxOutage can end the wait
	o.Engine.MaxOutage = 300 * time.Millisecond
	c := connect(t, o)
	s.Stop()
	defer s.Cont()
	ctx, cancel := context.WithTimeout(bg, 20*time.Second)
	defer cancel()
	require.ErrorIs(t, c.Blocking(ctx, NewCmd("BLPOP", "q", 0)), fdengine.ErrUnavailable)
	require.NoError(t, ctx.Err())
}
