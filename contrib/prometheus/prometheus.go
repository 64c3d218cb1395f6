// Package fdprometheus exports the statistics of an application's clients as Prometheus metrics. A
// [Collector] reads them at scrape time and adds no cost per command. [Durations] is an optional
// latency histogram.
package fdprometheus

import (
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fdengine/fullduplex/fdengine"
)

// Collector exports the Stats of any number of clients. Each scrape makes one call to the function
// that was passed to NewCollector:
//
//	stats := func() map[string]any { return map[string]any{"cache": c.Stats(), "jobs": jobs.Usage()} }
//	registry.MustRegister(fdprometheus.NewCollector(stats))
//
// Each map key becomes the value of the label "client". Each integer field becomes a metric named
// after its path, and times are in seconds:
//
//   - The gauge Engine.QueueCommands is fullduplex_engine_queue_commands.
//   - The counter Engine.Answered is fullduplex_engine_answered_total.
//   - The map Pool.Removed is fullduplex_pool_removed_total, with its keys in the label "key".
//   - Engine.State is fullduplex_engine_state, with the value 1 and the current state in the label
//     "key".
//   - A dialer's Stats is a map of clients' Stats, so its keys are in the label "key" too. They
//     precede a state or the key of an inner map, as in "cache:6379 RESP3/running". Other nested
//     maps get such paths only if their innermost keys would be ambiguous.
type Collector struct{ stats func() map[string]any }

// NewCollector returns a Collector for the values that the stats function returns. That function
// may be called from any goroutine.
func NewCollector(stats func() map[string]any) *Collector { return &Collector{stats} }

// Describe implements prometheus.Collector. It sends no descriptors, because the set of metrics
// depends on the statistics returned at each scrape.
func (c *Collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(to chan<- prometheus.Metric) {
	for client, stats := range c.stats() {
		var all samples
		all.collect("fullduplex", "Application-defined statistics.", reflect.ValueOf(stats), nil)
		paths := all.needPaths()
		for _, s := range all {
			to <- s.metric(client, paths)
		}
	}
}

// collect adds a sample for each integer in v, recursing into structs and maps. A uint64 is a
// counter; an int or int64 is a gauge. keys holds the keys of the maps that contain v.
func (all *samples) collect(name, help string, v reflect.Value, keys []string) {
	kind, n := prometheus.GaugeValue, 0.0
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() {
				all.collect(name+"_"+snake(f.Name), fieldHelp(v.Type(), f.Name), v.Field(i), keys)
			}
		}
		return
	case reflect.Map:
		for k, element := range v.Seq2() {
			all.collect(name, help, element, append(slices.Clip(keys), k.String()))
		}
		return
	case reflect.String:
		if !strings.HasSuffix(name, "_state") {
			return // skip other strings, such as addresses and error texts
		}
		keys, n = append(slices.Clip(keys), v.String()), 1
	case reflect.Int64:
		n = float64(v.Int())
		if v.Type() == reflect.TypeFor[time.Duration]() {
			name, n = name+"_seconds", n/1e9
		}
	case reflect.Int:
		n = float64(v.Int())
	case reflect.Uint64:
		kind, n = prometheus.CounterValue, float64(v.Uint())
		if of, ok := strings.CutSuffix(name, "_nanos"); ok {
			name, n = of+"_seconds", n/1e9
		}
		name += "_total"
	default:
		return
	}
	*all = append(*all, sample{name: name, help: help, kind: kind, value: n, keys: keys, isState: v.Kind() == reflect.String})
}

// snake converts a name to snake case: QueueCommands becomes queue_commands.
func snake(name string) string {
	var b strings.Builder
	for i, c := range name {
		if i > 0 && unicode.IsUpper(c) {
			b.WriteByte('_')
		}
		b.WriteRune(unicode.ToLower(c))
	}
	return b.String()
}

// Durations is a histogram of command latency from submission to outcome. Its labels are the
// command's name and its fdengine.Fate, which tells whether the server may have run it. Register it
// as a prometheus.Collector, and set it as Options.Engine.Observer of one or more clients.
type Durations struct{ *prometheus.HistogramVec }

// NewDurations returns a Durations with the given buckets, in seconds. The default is
// prometheus.DefBuckets, which starts at 5 ms, plus five finer buckets from 100 us.
func NewDurations(buckets ...float64) Durations {
	if len(buckets) == 0 {
		buckets = append([]float64{.0001, .00025, .0005, .001, .0025}, prometheus.DefBuckets...)
	}
	return Durations{prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "fullduplex_command_duration_seconds", Help: "Command latency from submission to completion, including queueing and retries.", Buckets: buckets,
	}, []string{"command", "fate"})}
}

// Observe implements fdengine.Observer.
func (d Durations) Observe(e fdengine.Event) {
	for _, s := range e.Samples {
		d.WithLabelValues(s.Command, s.Fate.String()).Observe(s.Took.Seconds())
	}
}
