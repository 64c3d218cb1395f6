package redis

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
)

// CLUSTER SLOTS omits masters without slots, but the client must still follow an ASK that names
// one.
func TestRedirectsAreFollowedDuringScaleOutAndScaleIn(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t, "--cluster-node-timeout", "5000")
	require.NoError(t, c.Ping(bg))
	slot := int(cluster.Slot([]byte("a")))
	from, to := nodes.Master(slot), nodes.Add(nil)
	to.Text("CLUSTER", "SETSLOT", strconv.Itoa(slot), "IMPORTING", from.Text("CLUSTER", "MYID"))
	from.Text("CLUSTER", "SETSLOT", strconv.Itoa(slot), "MIGRATING", to.Text("CLUSTER", "MYID"))
	ctx, cancel := context.WithTimeout(bg, 2*time.Minute)
	defer cancel()
	masters := func(n int) func() bool {
		return func() bool { return c.Do(ctx, Get("a")) == nil && len(c.Masters()) == n }
	}

	require.NoError(t, c.Do(ctx, Incr("a")))
	require.Equal(t, 1, to.Int("DBSIZE"))
	require.Len(t, c.Masters(), 3)
	require.NoError(t, c.Do(ctx, RPush("{a}list", "x")))
	require.NoError(t, c.Blocking(ctx, NewCmd("BLPOP", "{a}list", 0)))
	require.Equal(t, 1, to.Int("DBSIZE"))

	pollUntil(t, func() bool { // retry, because the deadline may pass before the first redirect
		short, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		defer cancel()
		err := c.Watch(short, func(*Conn) error { return nil }, "a")
		require.Error(t, err)
		return strings.Contains(err.Error(), "slot is migrating")
	})

	nodes.MoveSlots(slot, slot, from, to)
	require.NoError(t, c.Do(ctx, Incr("a")))
	require.Equal(t, 2, to.Int("GET", "a"))
	require.Eventually(t, masters(4), time.Minute, 10*time.Millisecond)

	nodes.Remove(to, from)
	require.Eventually(t, masters(3), time.Minute, 10*time.Millisecond)
	require.NoError(t, c.Do(ctx, Incr("a")))
	require.Equal(t, 3, from.Int("GET", "a"))
}
