package cluster_test

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

func newTestShards(t *testing.T, n int) *cluster.Shards[string] {
	names := map[string]string{}
	for i := range n {
		name := fmt.Sprintf("queue-%d", i)
		names[name] = name
	}
	s, err := cluster.NewShards(names)
	require.NoError(t, err)
	require.Len(t, s.All(), n)
	return s
}

func TestShardsNewServerMovesOnlyItsShare(t *testing.T) {
	keys := tally.Count(20_000, 50_000)
	for _, n := range []int{1, 2, 3, 10} {
		old, more := newTestShards(t, n), newTestShards(t, n+1)
		added := fmt.Sprintf("queue-%d", n)
		share := map[string]int{}
		for k := range keys {
			key := strconv.AppendInt([]byte("job:"), int64(k), 10)
			now := more.For(key)
			share[now]++
			if was := old.For(key); now != added && now != was {
				t.Fatalf("%s moved from %s to %s", key, was, now)
			}
		}
		for name, got := range share {
			require.InEpsilon(t, keys/(n+1), got, 0.08, "share of %s of %d", name, n+1)
		}
	}
}

// A key must map to the same server in every process and every release.
func TestShardsMappingIsStable(t *testing.T) {
	s := newTestShards(t, 5)
	var got []string
	for _, key := range []string{"", "a", "b", "job:1", "job:2"} {
		got = append(got, s.For([]byte(key)))
	}
	require.Equal(t, []string{"queue-1", "queue-0", "queue-1", "queue-2", "queue-2"}, got)
	require.Zero(t, testing.AllocsPerRun(100, func() { s.For([]byte("job:1")) }))
}

func TestNewShardsRequiresServer(t *testing.T) {
	_, err := cluster.NewShards(map[string]int{})
	require.ErrorContains(t, err, "at least one server")
}
