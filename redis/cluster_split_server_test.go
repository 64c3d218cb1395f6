package redis

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestMultiKeyCallsAcrossSlots(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t)
	single := connect(t, Options{Addr: start(t, testserver.RedisOptions{}).Addr()})
	ctx, cancel := context.WithTimeout(bg, 2*time.Minute)
	defer cancel()
	keys := []string{"{a}1", "b", "missing", "{a}2", "c", "b", "{a}missing", "", "{a}1"}
	fill := func(c *Client) {
		for _, key := range []string{"{a}1", "{a}2", "b", "c", ""} {
			require.NoError(t, c.Set(ctx, key, "of "+key))
		}
	}
	use := func(c *Client) []string {
		out := []string{fmt.Sprint(c.MGet(ctx, keys...)), fmt.Sprint(c.Exists(ctx, keys...))}
		p := c.Pipeline()
		before := p.MGet(keys...)
		deleted := p.Del(keys...)
		p.Set("{a}1", "new")
		after := p.MGet(keys...)
		require.NoError(t, p.Exec(ctx))
		return append(out, fmt.Sprint(before.Val(), deleted.Val(), after.Val()), fmt.Sprint(c.Unlink(ctx, keys...)))
	}
	fill(single)
	want := use(single)

	t.Run("as on one server, before the slot map is known", func(t *testing.T) {
		for _, protocol := range []int{2, 3} {
			fill(c)
			require.Equal(t, want, use(connectCluster(t, Options{Addrs: nodes.Addrs(), Protocol: protocol})))
		}
	})
	t.Run("during a migration", func(t *testing.T) {
		fill(c)
		defer beginMove(nodes, "a")()
		migrateKey(nodes, "{a}1")
		require.Equal(t, want, use(c))
	})
	t.Run("not with Do or in a transaction", func(t *testing.T) {
		fill(c)
		require.Equal(t, "CROSSSLOT", codeOf(c.Do(ctx, Del("b", "c"))))
		tx := c.TxPipeline()
		tx.Del("b", "c")
		require.Equal(t, "CROSSSLOT", codeOf(tx.Exec(ctx)))
		require.Equal(t, 1, nodes.Master(slotOfKey("b")).Int("EXISTS", "b"))
	})
	t.Run("Fire reaches each shard", func(t *testing.T) {
		fresh := connectCluster(t, Options{Addrs: nodes.Addrs()})
		for _, key := range keysOf(c) {
			require.NoError(t, fresh.Fire(Incr(key)))
		}
		pollUntil(t, func() bool { return fresh.Stats().Fire == FireStats{Calls: 3, Succeeded: 3} })
		for _, key := range keysOf(c) {
			require.Equal(t, 1, nodes.Master(slotOfKey(key)).Int("GET", key))
		}
	})
	t.Run("one part is rejected", func(t *testing.T) {
		denying := nodes.Master(slotOfKey("c"))
		denying.Text("ACL", "SETUSER", "default", "-unlink")
		_, err := c.Unlink(ctx, "c", "b")
		require.ErrorIs(t, err, ErrIncomplete)
		require.Equal(t, "NOPERM", codeOf(err))
		require.Equal(t, fdengine.MaybeExecuted, fdengine.FateOf(err))
	})
	t.Run("one shard is down", func(t *testing.T) {
		fill(c)
		alive, fast := nodes.Master(slotOfKey("b")), c.With(CallOptions{FailFast: true})
		nodes.Master(slotOfKey("c")).Kill9()
		pollUntil(t, func() bool { _, err := fast.Get(ctx, "c"); return fdengine.FateOf(err) == fdengine.NotSent })
		_, err := fast.Del(ctx, "c", "b")
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
		require.ErrorIs(t, err, fdengine.ErrUnavailable)
		require.NotErrorIs(t, err, fdengine.ErrNotSent)
		require.Zero(t, alive.Int("EXISTS", "b"))
		cancel()
		_, err = c.Del(ctx, "c", "b")
		require.ErrorIs(t, err, fdengine.ErrNotSent)
	})
}
