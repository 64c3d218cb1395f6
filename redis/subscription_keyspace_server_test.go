package redis

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// Keyspace notifications are not broadcast in a cluster, so a subscription must connect to every
// master.
func TestKeyspaceEventsComeFromEveryMaster(t *testing.T) {
	topologyTest(t)
	nodes, client := stableCluster(t, "--notify-keyspace-events", "E$")
	ctx, cancel := context.WithTimeout(bg, 2*time.Minute)
	defer cancel()
	const events = "__keyevent@0__:set"
	writer := client()
	byName, err := client().Subscribe(ctx, events, "news")
	require.NoError(t, err)
	byPattern, err := client().PSubscribe(ctx, "*")
	require.NoError(t, err)

	subscribed := func(n int, masters ...*testserver.Redis) {
		require.Eventually(t, func() bool {
			return !slices.ContainsFunc(masters, func(m *testserver.Redis) bool {
				return m.Text("PUBSUB", "NUMSUB", events) != fmt.Sprintf("[%s %d]", events, n) || min(m.Int("PUBSUB", "NUMPAT"), 1) != n
			})
		}, followLimit, 10*time.Millisecond)
	}
	// attempt writes keys and checks that both subscriptions receive each event once. It returns
	// false if a subscription reports a gap, because nodes may briefly disagree on the topology.
	seen := map[*Subscription]map[string]bool{byName: {}, byPattern: {}}
	attempt := func(name string) bool {
		want := []string{dedicatedTag + name}
		for i := range 30 {
			want = append(want, fmt.Sprint(name, i))
		}
		require.NoError(t, writer.Do(ctx, Publish("news", name)))
		for _, key := range want {
			require.NoError(t, writer.Do(ctx, Set(key, 1)))
		}
		want = append(want, name)
		limited, cancel := context.WithTimeout(ctx, followLimit)
		defer cancel()
		for _, sub := range []*Subscription{byName, byPattern} {
			for slices.ContainsFunc(want, func(payload string) bool { return !seen[sub][payload] }) {
				m, err := sub.Receive(limited)
				require.NoError(t, err, "%s: events are missing", name)
				if m.Missed != nil {
					return false
				}
				require.False(t, seen[sub][string(m.Payload)], "duplicate %s", m.Payload)
				seen[sub][string(m.Payload)] = true
			}
		}
		return true
	}
	round := func(name string) {
		for i := 0; !attempt(fmt.Sprintf("%s.%d.", name, i)); i++ {
			require.Less(t, i, 5, "%s: the gaps do not stop", name)
		}
	}
	gap := func() {
		for _, sub := range []*Subscription{byName, byPattern} {
			m, err := sub.Receive(ctx)
			require.NoError(t, err)
			require.NotNil(t, m.Missed, "%s", m.Payload)
		}
	}
	round("start")

	// Fail over the last shard. The channel "news" is served by the first shard, which keeps its
	// master.
	nodes.Failover(16383)
	nodes.AwaitHealthy()
	subscribed(1, nodes.Nodes[5])
	subscribed(0, nodes.Nodes[2])
	gap()
	round("failover")

	added := nodes.Add(nil)
	nodes.MoveSlots(0, 0, nodes.Nodes[0], added)
	subscribed(1, added)
	gap()
	round("scale-out")

	nodes.MoveSlots(0, 0, added, nodes.Nodes[0])
	subscribed(0, added)
	gap()
	round("scale-in")

	require.NoError(t, byName.Unsubscribe(ctx, events))
	require.NoError(t, byPattern.Close())
	<-byPattern.Done()
	subscribed(0, nodes.Nodes...)

	nodes.Nodes[1].Text("ACL", "SETUSER", "default", "resetchannels")
	require.Equal(t, "NOPERM", codeOf(byName.Subscribe(ctx, events, "other")), "one master refuses")
	subscribed(0, nodes.Nodes...)
	require.NoError(t, byName.Ping(ctx))
	require.Equal(t, "[other 0]", nodes.Nodes[0].Text("PUBSUB", "NUMSUB", "other"))
	nodes.Nodes[1].Text("ACL", "SETUSER", "default", "allchannels")

	o := Options{Addrs: nodes.Addrs()}
	o.Engine.MaxOutage = time.Second
	impatient := clientFactory(t, NewCluster, o)()
	require.Eventually(t, func() bool { return impatient.Ping(ctx) == nil }, time.Minute, time.Millisecond)
	sub, err := impatient.Subscribe(ctx, events)
	require.NoError(t, err)
	nodes.Nodes[1].Kill9()
	m, err := sub.Receive(ctx)
	require.NoError(t, err)
	require.NotNil(t, m.Missed, "a shard that stays down is reported")
}
