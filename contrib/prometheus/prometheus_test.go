package fdprometheus_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	fdprometheus "github.com/fdengine/fullduplex/contrib/prometheus"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// gather scrapes the collectors and returns the metric values, keyed by name and labels.
func gather(t *testing.T, c ...prometheus.Collector) map[string]float64 {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(c...)
	families, err := registry.Gather()
	require.NoError(t, err)
	all := map[string]float64{}
	for _, f := range families {
		for _, m := range f.Metric {
			name := f.GetName()
			for _, l := range m.Label {
				name += " " + l.GetValue()
			}
			all[name] = m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
	}
	return all
}

func TestScrapeReadsClientStatsOnce(t *testing.T) {
	asked := 0
	stats := redis.Stats{
		Engine: fdengine.Stats{QueueCommands: 3, Answered: 7, OldestAge: 1500 * time.Millisecond, InFlightNanos: 2e9, State: "running", LastError: "x"},
		Pool:   pool.Stats{Removed: map[pool.Reason]uint64{pool.ReasonIdle: 2}},

		Producers: redis.ProducerStats{QueueJobs: 5, Batches: 9, Deduplicated: 3, LanesLost: 2, Losses: 1},
		Consumers: redis.ConsumerStats{Delivered: 21, Redelivered: 6, Acked: 5, Deleted: 4, Released: 3, ReservationsLost: 2, Dead: 1},
	}
	all := gather(t, fdprometheus.NewCollector(func() map[string]any {
		asked++
		return map[string]any{"a": stats, "b": stats, "other": map[string]int{"ready": 4}}
	}))
	require.Equal(t, 1, asked)
	for name, n := range map[string]float64{
		"fullduplex_engine_queue_commands a":          3,
		"fullduplex_engine_queue_commands b":          3,
		"fullduplex_engine_answered_total a":          7,
		"fullduplex_engine_oldest_age_seconds a":      1.5,
		"fullduplex_engine_in_flight_seconds_total a": 2,
		"fullduplex_engine_state a running":           1,
		"fullduplex_pool_removed_total a idle":        2,
		"fullduplex_producers_queue_jobs a":           5,
		"fullduplex_producers_batches_total a":        9,
		"fullduplex_producers_deduplicated_total a":   3,
		"fullduplex_producers_lanes_lost_total a":     2,
		"fullduplex_producers_losses_total a":         1,
		"fullduplex other ready":                      4,

		"fullduplex_consumers_delivered_total a":         21,
		"fullduplex_consumers_redelivered_total a":       6,
		"fullduplex_consumers_acked_total a":             5,
		"fullduplex_consumers_deleted_total a":           4,
		"fullduplex_consumers_released_total a":          3,
		"fullduplex_consumers_dead_total a":              1,
		"fullduplex_consumers_reservations_lost_total a": 2,
	} {
		require.InDelta(t, n, all[name], 0, name)
	}
	require.NotContains(t, fmt.Sprint(all), "last_error ")
}

func TestDurationsCountEachCommandByNameAndFate(t *testing.T) {
	d := fdprometheus.NewDurations()
	d.Observe(fdengine.Event{Samples: []fdengine.Sample{{Command: "GET", Took: time.Second, Fate: fdengine.Answered}, {Command: "GET"}}})
	all := gather(t, d)
	require.InDelta(t, 1, all["fullduplex_command_duration_seconds GET answered"], 0)
	require.Len(t, all, 2)
}

func TestDefaultBucketsResolveFastCommands(t *testing.T) {
	d := fdprometheus.NewDurations()
	d.Observe(fdengine.Event{Samples: []fdengine.Sample{{Command: "GET", Took: 200 * time.Microsecond}}})
	registry := prometheus.NewRegistry()
	registry.MustRegister(d)
	families, err := registry.Gather()
	require.NoError(t, err)
	counts := map[float64]uint64{}
	for _, b := range families[0].Metric[0].Histogram.Bucket {
		counts[b.GetUpperBound()] = b.GetCumulativeCount()
	}
	require.Subset(t, counts, map[float64]uint64{.0001: 0, .00025: 1})
	for _, bound := range prometheus.DefBuckets {
		require.Contains(t, counts, bound)
	}
}
