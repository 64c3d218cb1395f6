package fdprometheus_test

import (
	"fmt"
	"maps"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/beanstalkd"
	fdprometheus "github.com/fdengine/fullduplex/contrib/prometheus"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

var (
	poolStats   = pool.Stats{DialFailures: map[pool.Phase]uint64{"tls": 2}, Removed: map[pool.Reason]uint64{"idle": 3}}
	clientStats = redis.Stats{Engine: fdengine.Stats{State: "running", Answered: 4}, Pool: poolStats, Lent: poolStats}
	dialerStats = map[string]redis.Stats{"a": clientStats, "user \xfe": clientStats, "user \xff": clientStats}
)

func collectorOf(client string, stats any) prometheus.Collector {
	return fdprometheus.NewCollector(func() map[string]any { return map[string]any{client: stats} })
}

func TestAllStatsExportAloneAndTogether(t *testing.T) {
	var collectors []prometheus.Collector
	clients, want := map[string]any{}, map[string]float64{}
	for _, stats := range []any{
		clientStats, clientStats.Engine, poolStats, dialerStats, vconn.Usage{}, beanstalkd.Usage{Pool: poolStats},
		redis.ProducerStats{}, redis.ConsumerStats{}, redis.FireStats{}, redis.CacheStats{}, redis.ReplicaStats{},
		redis.HandshakeStats{}, redis.FunctionStats{},
	} {
		name := fmt.Sprintf("%T", stats)
		clients[name] = stats
		collectors = append(collectors, collectorOf(name, stats))
		alone := gather(t, collectorOf(name, stats))
		require.NotEmpty(t, alone, name)
		maps.Copy(want, alone)
	}
	require.Equal(t, want, gather(t, collectors...))
	require.Equal(t, want, gather(t, fdprometheus.NewCollector(func() map[string]any { return clients })))
}

func TestKeysOfNestedMaps(t *testing.T) {
	require.Subset(t, gather(t,
		collectorOf("dialer", map[string]redis.Stats{"a": clientStats}),
		collectorOf("one", map[string]pool.Stats{"a": poolStats}),
		collectorOf("two", map[string]pool.Stats{"a": poolStats, "b": poolStats}),
	), map[string]float64{
		"fullduplex_engine_answered_total dialer a":   4,
		"fullduplex_engine_state dialer a/running":    1,
		"fullduplex_pool_removed_total dialer a/idle": 3,
		"fullduplex_removed_total one idle":           3,
		"fullduplex_removed_total two b/idle":         3,
	})
}
