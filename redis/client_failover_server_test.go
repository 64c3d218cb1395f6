package redis

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// writeKinds lists the ways to write to a key: as a command, a transaction, a script and so on.
var writeKinds = map[string]func(ctx context.Context, c *Client, key string) error{
	"a command": func(ctx context.Context, c *Client, key string) error { return c.Do(ctx, Incr(key+"do")) },
	"several keys": func(ctx context.Context, c *Client, key string) error {
		return c.Do(ctx, NewCmd("MSET", key+"a", 1, key+"b", 2))
	},
	"a transaction": func(ctx context.Context, c *Client, key string) error {
		return c.Do(ctx, NewTx(Incr(key+"tx"), Incr(key+"tx")))
	},
	"a watched one": func(_ context.Context, c *Client, key string) error { return addOne(c, key+"watched") },
	"a script": func(ctx context.Context, c *Client, key string) error {
		_, err := c.RunScript(ctx, NewScript("return redis.call('INCR', KEYS[1])"), []string{key + "script"})
		return err
	},
	"a blocking one": func(ctx context.Context, c *Client, key string) error {
		if err := c.Do(ctx, RPush(key+"list", 1)); err != nil {
			return err
		}
		return c.Blocking(ctx, NewCmd("BLMOVE", key+"list", key+"done", "LEFT", "LEFT", 1))
	},
	"a stream": func(ctx context.Context, c *Client, key string) error { return c.Stream().Do(ctx, Incr(key+"stream")) },
}

// useAll keeps writing to key concurrently with every function in writeKinds. The returned stop
// function waits until each has succeeded ten more times in a row, and returns all errors by their
// name in writeKinds.
func useAll(t *testing.T, c *Client, key string) (stop func() map[string][]error) {
	return useAllWithPause(t, c, key, 0)
}

// sentinelPause is the pause between writes for a test that waits seconds for Sentinels.
func sentinelPause() time.Duration { return time.Duration(sized(10, 0)) * time.Millisecond }

// useAllWithPause is like useAll, but each writer pauses between its calls.
func useAllWithPause(t *testing.T, c *Client, key string, pause time.Duration) (stop func() map[string][]error) {
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	var all sync.WaitGroup
	var mu sync.Mutex
	var stopping atomic.Bool
	errs := map[string][]error{}
	for name, use := range writeKinds {
		all.Go(func() {
			for good := 0; good < 10 && ctx.Err() == nil; time.Sleep(pause) {
				err := use(ctx, c, key)
				switch {
				case err != nil:
					mu.Lock()
					errs[name] = append(errs[name], err)
					mu.Unlock()
					good = 0
				case stopping.Load():
					good++
				}
			}
		})
	}
	return func() map[string][]error {
		stopping.Store(true)
		all.Wait()
		require.NoError(t, ctx.Err(), "%v", errs)
		cancel()
		return errs
	}
}

// After a failover or a slot migration, every kind of call must move to the new master without
// waiting for the periodic refresh of the slot map. So must sharded subscriptions.
func TestEveryCallKindFollowsClusterTopologyChanges(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t, "--cluster-node-timeout", "2000")
	require.NoError(t, c.Ping(bg))
	keys := keysOf(c)
	slot := func(key string) int { return int(cluster.Slot([]byte(key))) }
	subscribe := func(t *testing.T, channel string) *Subscription {
		if !since7() {
			return nil
		}
		sub, err := c.SSubscribe(bg, channel)
		require.NoError(t, err)
		return sub
	}

	t.Run("a planned failover", func(t *testing.T) {
		sub := subscribe(t, keys[0])
		stop := useAll(t, c, "{"+keys[0]+"}")
		_, took := nodes.Failover(slot(keys[0]))
		errs := stop()
		t.Logf("after %v: %v", took, errs)
		for _, name := range []string{"a command", "several keys", "a transaction"} {
			require.Empty(t, errs[name], name)
		}
		if since7() {
			requireResubscribed(t, c, sub, keys[0])
		}
	})
	t.Run("a master that dies", func(t *testing.T) {
		sub := subscribe(t, keys[1])
		stop := useAll(t, c, "{"+keys[1]+"}")
		old := nodes.Master(slot(keys[1]))
		old.Kill9()
		_, took := nodes.AwaitMaster(slot(keys[1]), old)
		since := time.Now()
		errs := stop()
		t.Logf("after %v and %v: %v", took, time.Since(since), errs)
		require.Less(t, time.Since(since), followLimit)
		if since7() {
			requireResubscribed(t, c, sub, keys[1])
		}
	})
	t.Run("a slot that moves to another shard", func(t *testing.T) {
		sub := subscribe(t, keys[2])
		stop := useAll(t, c, "{"+keys[2]+"}")
		nodes.MoveSlots(slot(keys[2]), slot(keys[2]), nodes.Master(slot(keys[2])), nodes.Master(slot(keys[0])))
		errs := stop()
		t.Logf("%v", errs)
		for _, name := range []string{"a command", "several keys", "a transaction"} {
			require.Empty(t, errs[name], name)
		}
		if since7() {
			require.ErrorContains(t, requireResubscribed(t, c, sub, keys[2]), "moved")
		}
	})
}

// requireResubscribed checks that sub reports a gap and then receives messages on the sharded channel again. It
// closes sub and returns the cause of the gap.
func requireResubscribed(t *testing.T, c *Client, sub *Subscription, channel string) (cause error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(bg, 20*time.Second)
	defer cancel()
	go func() {
		for ctx.Err() == nil {
			_ = c.Do(ctx, NewCmd("SPUBLISH", channel, "m"))
			time.Sleep(10 * time.Millisecond)
		}
	}()
	gap := false
	for {
		m, err := sub.Receive(ctx)
		require.NoError(t, err, "gap told: %v", gap)
		if m.Missed != nil {
			gap, cause = true, m.Missed.Cause
		}
		if m.Payload != nil && gap {
			break
		}
	}
	require.NoError(t, sub.Close())
	return cause
}

// The client must find the new master even if it misses the single Sentinel event that announces
// it.
func TestClientFollowsSentinelFailover(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, ownTopology)
	s := testserver.StartSentinel(t)
	for name, o := range map[string]Options{
		"by the Sentinels' word": {Addrs: s.Addrs(), MasterName: testserver.PrimaryName},
		"by a list of servers":   {Addrs: []string{s.Nodes[0].Addr(), s.Nodes[1].Addr(), s.Nodes[2].Addr()}},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := New(o)
			require.NoError(t, err)
			defer func() { _ = c.Close(); <-c.Done() }()
			require.NoError(t, c.Ping(bg))
			stop := useAllWithPause(t, c, name, sentinelPause())
			old, _ := s.AwaitPrimary(nil)
			old.Kill9()
			_, took := s.AwaitPrimary(old)
			since := time.Now()
			errs := stop()
			t.Logf("after %v and %v: %v", took, time.Since(since), errs)
			require.Less(t, time.Since(since), followLimit)
			s.AwaitHealthy()
			old.Restart()
			s.AwaitHealthy()
		})
	}
	wrong, err := New(Options{Addrs: s.Addrs(), MasterName: "nobody"})
	require.NoError(t, err)
	defer func() { _ = wrong.Close(); <-wrong.Done() }()
	err = wrong.Ping(bg)
	require.ErrorIs(t, err, fdengine.ErrUnavailable)
	require.ErrorContains(t, err, "nobody")
}

// After a planned failover, the old primary accepts writes for several seconds, until a Sentinel
// makes it a replica. Those writes are lost, so the client must switch as soon as the Sentinels
// name the new primary.
func TestPlannedFailoverIsFollowedOnceSentinelsAnnounceIt(t *testing.T) {
	t.Parallel()
	skipOnCluster(t, ownTopology)
	s := testserver.StartSentinel(t)
	for _, n := range s.Sentinels { // restore Sentinel's default publish and INFO intervals, with which the old primary accepts writes for 8 s
		if since7() {
			n.Text("SENTINEL", "DEBUG", "PUBLISH-PERIOD", "2000", "INFO-PERIOD", "10000")
		}
	}
	c := connect(t, Options{Addrs: s.Addrs(), MasterName: testserver.PrimaryName})
	stop := useAllWithPause(t, c, "load", sentinelPause())
	primary, _ := s.Failover()
	answer := "[" + strings.Replace(primary.Addr(), ":", " ", 1) + "]"
	promoted := time.Now()
	named := time.Time{}
	lost := 0
	lostBeforeNamed := 0
	for ; ; lost++ {
		require.NoError(t, c.Do(bg, Set("k", "v").AllowReplay())) // the switch cuts a write in flight
		for _, n := range s.Sentinels {
			if named.IsZero() && n.Text("SENTINEL", "GET-MASTER-ADDR-BY-NAME", testserver.PrimaryName) == answer {
				named, lostBeforeNamed = time.Now(), lost
			}
		}
		if primary.Text("GET", "k") == "v" {
			break
		}
		require.Less(t, time.Since(promoted), 20*time.Second)
		time.Sleep(5 * time.Millisecond)
	}
	followed := time.Now()
	stop()
	require.False(t, named.IsZero(), "a client cannot know before the Sentinels do")
	t.Logf("named after %v, followed %v later; %d writes of one caller were lost", named.Sub(promoted), followed.Sub(named), lost)
	require.Less(t, lost-lostBeforeNamed, 150, "writes to the old primary, 5 ms apart, after the new one was named")
}
