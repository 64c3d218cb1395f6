package redis

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// Blocking commands and Watch must follow redirects during a migration, instead of retrying on the
// old master until the whole slot has moved.
func TestBlockingAndWatchWorkWhileSlotMigrates(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t)
	ctx, cancel := context.WithTimeout(bg, 2*time.Minute)
	defer cancel()
	use := func(key string) {
		t.Helper()
		out := make(chan error, 1)
		pop := NewCmd("BLPOP", key+"list", 0)
		go func() { out <- c.Blocking(ctx, pop) }()
		require.NoError(t, c.Do(ctx, RPush(key+"list", "x")))
		require.NoError(t, <-out)
		cancelled, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, c.Blocking(cancelled, pop.Reset("BLPOP").Arg(key+"list").ArgInt(0)), context.DeadlineExceeded)
		require.NoError(t, ctx.Err(), "the slot keeps moving, so neither call may wait for that")
	}
	use("{a}")
	for range 3 {
		require.NoError(t, addOne(c, "{a}n"))
	}
	finish := beginMove(nodes, "a")
	use("{a}")
	use("{a}new ")

	// The watched key migrates while it is being watched.
	err := c.Watch(ctx, func(tx *Conn) error {
		finish()
		return tx.Do(ctx, Get("{a}n"))
	}, "{a}n")
	require.ErrorIs(t, err, ErrTxAborted)
	for errors.Is(err, ErrTxAborted) {
		err = addOne(c, "{a}n")
	}
	require.NoError(t, err)
	n, err := Ask(ctx, c, Get("{a}n"), (*Cmd).Int64)
	require.NoError(t, err)
	require.EqualValues(t, 4, n)
}

// If the OnConnect hook of each master waited for the connection to the other master, both would
// block until the dial timeout.
func TestCrossShardOnConnectDoesNotDeadlock(t *testing.T) {
	nodes, known := borrowClusterWithClient(t)
	require.NoError(t, known.Ping(bg))
	keys := keysOf(known)
	var c *Client
	var done atomic.Int32
	// The dial timeout is long, so that it cannot hide a deadlock between the hooks by ending it.
	c, err := NewCluster(Options{Addrs: nodes.Addrs()[:1], DialTimeout: time.Hour, OnConnect: func(ctx context.Context, _ *Conn) error {
		for _, key := range keys {
			if err := c.Do(ctx, Get(key)); err != nil && !errors.Is(err, Nil) && !errors.Is(err, fdengine.ErrReentrant) {
				return err
			}
		}
		done.Add(1)
		return nil
	}})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	ctx, cancel := context.WithTimeout(bg, 2*time.Minute)
	defer cancel()
	for _, key := range keys {
		require.NoError(t, c.Do(ctx, Set(key, 1)))
		require.NoError(t, c.Blocking(ctx, NewCmd("BLMOVE", "{"+key+"}a", "{"+key+"}b", "LEFT", "LEFT", 0.01)))
	}
	require.Zero(t, c.Stats().Engine.LeaseErrors)
	require.GreaterOrEqual(t, done.Load(), int32(6))
}

// With cluster-require-full-coverage, the default, all masters refuse commands while any slot has
// no master.
func TestClusterDownBreaksStreamUntilReset(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true})
	c, err := NewCluster(Options{Addr: s.Addr()})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	stream := c.Stream()
	require.NoError(t, stream.Do(bg, RPush("l", 1)))
	s.Text("CLUSTER", "DELSLOTS", "0")
	require.Equal(t, "CLUSTERDOWN", codeOf(stream.Do(bg, RPush("l", 2))))
	require.ErrorIs(t, stream.Do(bg, RPush("l", 3)), fdengine.ErrStreamBroken)
	waits := make(chan error, 1)
	go func() { waits <- c.Do(bg, RPush("other", 1)) }()
	s.Text("CLUSTER", "ADDSLOTS", "0")
	require.NoError(t, <-waits, "that of no Stream waits")
	require.NoError(t, stream.Reset())
	require.NoError(t, stream.Do(bg, RPush("l", 2)))
	require.Equal(t, 2, s.Int("LLEN", "l"))
}
