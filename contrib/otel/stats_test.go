package fdotel_test

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"

	"github.com/fdengine/fullduplex/beanstalkd"
	fdotel "github.com/fdengine/fullduplex/contrib/otel"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

// meters is a provider of the SDK with a reader that collects on request.
type meters struct {
	*sdkmetric.MeterProvider
	t      *testing.T
	reader *sdkmetric.ManualReader
}

func newMeters(t *testing.T) meters {
	reader := sdkmetric.NewManualReader()
	return meters{sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)), t, reader}
}

func register[S any](m meters, name string, stats func() S) metric.Registration {
	r, err := fdotel.RegisterStats(stats, fdotel.StatsOptions{Name: name, MeterProvider: m})
	require.NoError(m.t, err)
	return r
}

func (m meters) collect() (all []metricdata.Metrics) {
	var collected metricdata.ResourceMetrics
	require.NoError(m.t, m.reader.Collect(m.t.Context(), &collected))
	for _, scope := range collected.ScopeMetrics {
		all = append(all, scope.Metrics...)
	}
	return all
}

// values collects the data points. The key of each is the kind, name and unit of its instrument,
// followed by the values of its attributes in the order of their names.
func (m meters) values() map[string]float64 {
	all := map[string]float64{}
	for _, of := range m.collect() {
		addPoints[int64](all, of)
		addPoints[float64](all, of)
	}
	return all
}

func addPoints[N int64 | float64](to map[string]float64, of metricdata.Metrics) {
	kind, points := "gauge", []metricdata.DataPoint[N](nil)
	switch data := of.Data.(type) {
	case metricdata.Gauge[N]:
		points = data.DataPoints
	case metricdata.Sum[N]:
		kind, points = "updown", data.DataPoints
		if data.IsMonotonic {
			kind = "counter"
		}
	}
	for _, p := range points {
		to[fmt.Sprintf("%s %s[%s] %s", kind, of.Name, of.Unit, valuesOf(p.Attributes))] = float64(p.Value)
	}
}

func valuesOf(set attribute.Set) string {
	var values []string
	for _, a := range set.ToSlice() {
		values = append(values, a.Value.String())
	}
	return strings.Join(values, " ")
}

func TestStatsHaveNamesKindsAndUnits(t *testing.T) {
	m, asked := newMeters(t), 0
	register(m, "a", func() redis.Stats {
		asked++
		return redis.Stats{
			Engine: fdengine.Stats{
				QueueBytes: 3, Answered: 7, OldestAge: 1500 * time.Millisecond, InFlightNanos: 2e9,
				State: "running", LastError: "secret", Addr: "secret",
			},
			Pool: pool.Stats{Open: 1, Leased: 1, Removed: map[pool.Reason]uint64{pool.ReasonIdle: 2}},
			Lent: pool.Stats{Idle: 4, Leased: 5, Waiting: 6, DialFailures: map[pool.Phase]uint64{pool.PhaseTLS: 8}},

			Consumers: redis.ConsumerStats{Delivered: 21, Redelivered: 6, Acked: 5, Deleted: 4, Released: 3, ReservationsLost: 2, Dead: 1},
		}
	})
	register(m, "b", func() beanstalkd.Usage {
		return beanstalkd.Usage{Engine: fdengine.Stats{Answered: 9}, Pool: pool.Stats{Idle: 1}}
	})
	register(m, "c", func() map[string]int { return map[string]int{"ready": 4} })
	register(m, "d", func() map[string]map[string]int { return map[string]map[string]int{"x": {"y": 1}, "z": {"y": 2}} })
	all := m.values()
	require.Equal(t, 1, asked)
	require.Subset(t, all, map[string]float64{
		"gauge fullduplex.engine.queue_bytes[By] a":                              3,
		"counter fullduplex.engine.answered[] a":                                 7,
		"gauge fullduplex.engine.oldest_age[s] a":                                1.5,
		"counter fullduplex.engine.in_flight[s] a":                               2,
		"gauge fullduplex.engine.state[] a running":                              1,
		"gauge fullduplex.pool.open[] a":                                         1,
		"counter fullduplex.pool.removed[] a idle":                               2,
		"counter fullduplex.lent.dial_failures[] a tls":                          8,
		"updown db.client.connection.count[{connection}] a/pool used redis a":    1,
		"updown db.client.connection.count[{connection}] a/lent idle redis a":    4,
		"updown db.client.connection.count[{connection}] a/lent used redis a":    5,
		"updown db.client.connection.pending_requests[{request}] a/lent redis a": 6,
		"counter fullduplex.consumers.delivered[] a":                             21,
		"counter fullduplex.consumers.redelivered[] a":                           6,
		"counter fullduplex.consumers.acked[] a":                                 5,
		"counter fullduplex.consumers.deleted[] a":                               4,
		"counter fullduplex.consumers.released[] a":                              3,
		"counter fullduplex.consumers.dead[] a":                                  1,
		"counter fullduplex.consumers.reservations_lost[] a":                     2,
		"counter fullduplex.engine.answered[] b":                                 9,
		"updown db.client.connection.count[{connection}] b/pool idle b":          1,
		"gauge fullduplex[] c ready":                                             4,
		"gauge fullduplex[] d x/y":                                               1,
		"gauge fullduplex[] d z/y":                                               2,
	})
	require.NotContains(t, fmt.Sprint(all), "secret")
}

// number gives each number in v a value of its own, of any type, and appends the value that its
// metric must have to want.
func number(v reflect.Value, field string, want *[]float64) {
	n := int64(len(*want) + 2)
	scale := int64(1)
	if v.Type() == reflect.TypeFor[time.Duration]() || strings.HasSuffix(field, "Nanos") {
		scale = 1e9
	}
	switch {
	case v.Kind() == reflect.Struct:
		for f, value := range v.Fields() {
			if f.IsExported() {
				number(value, f.Name, want)
			}
		}
	case v.Kind() == reflect.Map:
		element := reflect.New(v.Type().Elem()).Elem()
		number(element, field, want)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.ValueOf("entry").Convert(v.Type().Key()), element)
	case field == "State":
		v.SetString("running")
		*want = append(*want, 1)
	case v.Kind() != reflect.String:
		v.Set(reflect.ValueOf(n * scale).Convert(v.Type()))
		*want = append(*want, float64(n))
	}
}

func requireEveryField[S any](t *testing.T) {
	var stats S
	var want, got []float64
	number(reflect.ValueOf(&stats).Elem(), "", &want)
	m := newMeters(t)
	register(m, "a", func() S { return stats })
	for _, n := range m.values() {
		got = append(got, n)
	}
	require.ElementsMatch(t, want, got, "%+v", stats)
}

// The Prometheus collector exports the state and the integers of these types. Each must be exactly
// one data point here too.
func TestEveryFieldOfStatsIsExported(t *testing.T) {
	requireEveryField[redis.Stats](t)
	requireEveryField[redis.ProducerStats](t)
	requireEveryField[redis.ConsumerStats](t)
	requireEveryField[beanstalkd.Usage](t)
	requireEveryField[vconn.Usage](t)
	requireEveryField[map[string]redis.Stats](t)
	requireEveryField[fdengine.Stats](t)
	requireEveryField[pool.Stats](t)
}

func registerNumbered[S any](m meters, want *[]float64) {
	var stats S
	number(reflect.ValueOf(&stats).Elem(), "", want)
	register(m, reflect.TypeFor[S]().String(), func() S { return stats })
}

// Instruments that share a name must agree in kind, unit and description, or the SDK exports both.
func TestAllStatsShareOneProvider(t *testing.T) {
	m := newMeters(t)
	var want []float64
	for _, add := range []func(meters, *[]float64){
		registerNumbered[redis.Stats], registerNumbered[redis.ProducerStats], registerNumbered[redis.ConsumerStats],
		registerNumbered[redis.FireStats], registerNumbered[redis.CacheStats], registerNumbered[redis.ReplicaStats],
		registerNumbered[redis.HandshakeStats], registerNumbered[beanstalkd.Usage], registerNumbered[vconn.Usage],
		registerNumbered[map[string]redis.Stats], registerNumbered[fdengine.Stats], registerNumbered[pool.Stats],
	} {
		add(m, &want)
	}
	require.Len(t, m.values(), len(want))
	seen := map[string]bool{}
	for _, exported := range m.collect() {
		require.False(t, seen[exported.Name], "%s has conflicting instruments", exported.Name)
		seen[exported.Name] = true
	}
}

func TestUnregisterRemovesOnlyItsClient(t *testing.T) {
	type stats struct{ Trimmed uint64 }
	m := newMeters(t)
	a := register(m, "a", func() stats { return stats{Trimmed: 1} })
	register(m, "b", func() stats { return stats{Trimmed: 2} })
	require.Len(t, m.values(), 2)
	require.NoError(t, a.Unregister())
	require.Equal(t, map[string]float64{"counter fullduplex.trimmed[] b": 2}, m.values())
}

type tree struct{ Children map[string]tree }

func TestRegisterStatsRefusesUnusableInput(t *testing.T) {
	o := fdotel.StatsOptions{Name: "a", MeterProvider: newMeters(t)}
	_, err := fdotel.RegisterStats(func() int { return 0 }, fdotel.StatsOptions{})
	require.ErrorContains(t, err, "Name")
	_, err = fdotel.RegisterStats[int](nil, o)
	require.ErrorContains(t, err, "nil")
	_, err = fdotel.RegisterStats(func() map[string]any { return nil }, o)
	require.ErrorContains(t, err, "no statistics")
	_, err = fdotel.RegisterStats(func() tree { return tree{} }, o)
	require.ErrorContains(t, err, "recursive")
}

func TestReaderAgreesWithStatsAfterCut(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	proxy := relay.Start(t, server.Addr(), relay.Options{})
	c, _, _ := open(t, redis.Options{Addr: proxy.Addr()})
	m := newMeters(t)
	register(m, "a", c.Stats)
	cutNextReply := func() {
		require.NoError(t, c.Do(t.Context(), redis.Get("secret")))
		proxy.Each(func(l *relay.Link) { l.Lanes(relay.Replies)[0].CutAfter(1, memnet.Cut{Drop: true}) })
	}
	cutNextReply()
	require.NoError(t, c.Do(t.Context(), redis.Get("secret")))
	cutNextReply()
	require.ErrorIs(t, c.Do(t.Context(), redis.Incr("secret")), fdengine.ErrMaybeExecuted)
	require.NoError(t, c.Close()) // so that the counters are final
	<-c.Done()

	stats, fixed := c.Stats(), newMeters(t)
	register(fixed, "a", func() redis.Stats { return stats })
	got, want := m.values(), fixed.values()
	const age = "gauge fullduplex.engine.last_error_age[s] a"
	require.GreaterOrEqual(t, got[age], want[age])
	got[age] = want[age]
	require.Equal(t, want, got)
	require.Subset(t, got, map[string]float64{
		"counter fullduplex.engine.cuts[] a":       float64(stats.Engine.Cuts),
		"counter fullduplex.engine.answered[] a":   float64(stats.Engine.Answered),
		"counter fullduplex.pool.dials[] a":        float64(stats.Pool.Dials),
		"counter fullduplex.engine.replays[] a":    1,
		"counter fullduplex.engine.maybe[] a":      1,
		"gauge fullduplex.engine.state[] a closed": 1,
	})
	require.GreaterOrEqual(t, stats.Engine.Cuts, uint64(2))
	require.NotContains(t, fmt.Sprint(got), "secret")
}

func TestCollectingAddsNoAllocationToCommand(t *testing.T) {
	c, _, _ := open(t, redis.Options{Addr: testserver.StartRedis(t, testserver.RedisOptions{}).Addr()})
	ctx, get := context.Background(), redis.Get("k") // a lone caller allocates to watch any other context
	// The race detector makes sync.Pool drop items at random, so take the least of several counts.
	allocations := func() float64 {
		var counts []float64
		for range 100 {
			counts = append(counts, testing.AllocsPerRun(1, func() {
				if err := c.Do(ctx, get); err != nil {
					t.Fatal(err)
				}
			}))
		}
		return slices.Min(counts)
	}
	before, m := allocations(), newMeters(t)
	register(m, "a", c.Stats)
	require.NotEmpty(t, m.collect())
	require.LessOrEqual(t, allocations(), before)
}

func TestCallersThatWaitForAConnectionArePending(t *testing.T) {
	t.Parallel()
	c, _, _ := open(t, redis.Options{Addr: testserver.StartRedis(t, testserver.RedisOptions{}).Addr(), Blocking: 2, Lent: 1})
	m := newMeters(t)
	register(m, "a", c.Stats)
	const pending = "updown db.client.connection.pending_requests[{request}] a/lent redis a"
	held, err := c.Lend(t.Context())
	require.NoError(t, err)
	defer held.Close()
	ctx, cancel := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	for range 5 {
		callers.Go(func() { _, _ = c.BLPop(ctx, redis.Forever, "k") })
		callers.Go(func() { _, _ = c.Lend(ctx) })
	}
	require.Eventually(t, func() bool { return c.Stats().Lent.Leased == 3 && m.values()[pending] == 3+5 }, time.Minute, time.Millisecond)
	cancel()
	callers.Wait()
	require.Subset(t, m.values(), map[string]float64{pending: 0})
}

func TestScopesHaveTheSchemaURL(t *testing.T) {
	t.Parallel()
	plain, traced, spans := open(t, redis.Options{Addr: testserver.StartRedis(t, testserver.RedisOptions{}).Addr()})
	m := newMeters(t)
	register(m, "a", plain.Stats)
	var collected metricdata.ResourceMetrics
	require.NoError(t, m.reader.Collect(t.Context(), &collected))
	require.Equal(t, semconv.SchemaURL, collected.ScopeMetrics[0].Scope.SchemaURL)
	require.NoError(t, traced.Ping(t.Context()))
	require.Equal(t, semconv.SchemaURL, spans.Ended()[0].InstrumentationScope().SchemaURL)
}
