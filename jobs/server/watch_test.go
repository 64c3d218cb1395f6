package server

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestWatchFiresOnceUnlessUnwatched(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	c, watcher := dialLeader(t, s), dial(t, s)
	for _, id := range []string{"withdrawn", "watched", "left"} {
		c.do(testSubmit(id))
		j, err := wire.ReadJob(watcher.do(wire.Watch{ID: id}))
		require.NoError(t, err)
		require.Empty(t, j.Payload)
	}
	require.NoError(t, wire.ReadOK(watcher.do(wire.Unwatch{IDs: []string{"withdrawn"}})))
	c.do(wire.Cancel{ID: "withdrawn"})
	c.do(wire.Cancel{ID: "watched"})
	e, err := wire.ReadEvent(watcher.next())
	require.NoError(t, err)
	require.Equal(t, wire.Event{Kind: wire.Watched, ID: "watched"}, e)
	require.NoError(t, watcher.Close())
	require.Eventually(t, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.mu.watchers) == 0
	}, time.Minute, time.Millisecond)
}

func TestWatchesAreLimitedPerConnection(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	c := dialLeader(t, s)
	c.do(testSubmit("a"))
	s.mu.Lock()
	for _, conn := range s.mu.conns {
		for i := 0; conn != nil && i < wire.MaxWatches; i++ {
			conn.watches.ids[strconv.Itoa(i)] = struct{}{}
		}
	}
	s.mu.Unlock()
	_, err := wire.ReadJob(c.do(wire.Watch{ID: "a"}))
	require.ErrorIs(t, err, wire.Full)
	c.do(wire.Unwatch{IDs: []string{"0"}})
	_, err = wire.ReadJob(c.do(wire.Watch{ID: "a"}))
	require.NoError(t, err)
}

// The lease waits for longer than ioTimeout, so only a wakeup can answer it.
func TestAWaitingLeaseWakesWhenALimitAllowsIt(t *testing.T) {
	t.Parallel()
	for _, limits := range []wire.QueueLimits{{Running: 1}, {Rate: 4}} {
		s := start(t, Options{})
		c, waiting := dialLeader(t, s), dial(t, s)
		require.NoError(t, wire.ReadOK(c.do(wire.Limit{Queue: "q", QueueLimits: limits})))
		c.do(testSubmit("a"))
		c.do(testSubmit("b"))
		q := wire.Lease{Queue: "q", Count: 2, For: time.Hour, Wait: wire.MaxWait}
		first, err := wire.ReadJobs(c.do(q))
		require.NoError(t, err)
		require.Len(t, first, 1)
		waiting.send(q)
		if limits.Running > 0 {
			require.Eventually(t, func() bool {
				s.mu.Lock()
				defer s.mu.Unlock()
				return s.mu.waiting["q"] != nil
			}, time.Minute, time.Millisecond)
			c.do(wire.Snooze{ID: "a", Token: first[0].Token, Delay: time.Hour})
		}
		second, err := wire.ReadJobs(waiting.next())
		require.NoError(t, err)
		require.Equal(t, "b", second[0].ID)
	}
}
