package fdotel

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"
	"go.opentelemetry.io/otel/semconv/v1.45.0/dbconv"
	"go.opentelemetry.io/otel/trace"

	"github.com/fdengine/fullduplex/redis"
)

// maxOperations limits the values of db.operation.name, because a caller can send any word as a
// command. Further names are recorded as otherOperation.
const (
	maxOperations  = 256
	otherOperation = "_OTHER"
)

// MeasureOptions configure [Measure].
type MeasureOptions struct {
	// Name is the value of the attribute fullduplex.client, which separates clients of the same
	// server and database. By default the attribute is left out.
	Name string
	// MeterProvider receives the histogram. The default is the global provider.
	MeterProvider metric.MeterProvider
	// TracerProvider, if set, receives the spans that [Trace] would record.
	TracerProvider trace.TracerProvider
}

// Measure returns a view of c that records the duration of each call, including queueing and
// retries, in the histogram db.client.operation.duration. A pipeline or transaction is one call.
// Calls on c itself are not measured. o must be the options that c was created with.
//
// The attributes are those of a span, without the batch size. After 256 different operation names,
// new ones are recorded as _OTHER. The buckets are those that the semantic conventions advise, from
// 1 ms to 10 s; a view of the SDK can replace them.
//
// A client has one tracer, so Measure and [Trace] replace each other. To get spans too, set
// m.TracerProvider.
func Measure(c *redis.Client, o redis.Options, m MeasureOptions) (*Client, error) {
	histogram, err := dbconv.NewClientOperationDuration(meterOf(m.MeterProvider),
		metric.WithExplicitBucketBoundaries(.001, .005, .01, .05, .1, .5, 1, 5, 10))
	if err != nil {
		return nil, fmt.Errorf("fdotel: %w", err)
	}
	d := &durations{
		histogram: histogram.Inst(), addr: o.Addr,
		always: []attribute.KeyValue{semconv.DBSystemNameRedis, semconv.DBNamespace(strconv.Itoa(o.DB))},
	}
	d.mu.operations, d.mu.series = map[string]bool{}, map[series][]metric.RecordOption{}
	if m.Name != "" {
		d.always = append(d.always, clientKey.String(m.Name))
	}
	if m.TracerProvider != nil {
		d.spans = newTracer(o, m.TracerProvider)
	}
	return &Client{c.WithTracer(d)}, nil
}

// durations is the redis.Tracer that fills the histogram.
type durations struct {
	histogram metric.Float64Histogram
	spans     redis.Tracer // may be nil
	addr      string       // the configured server, for calls that do not know theirs
	always    []attribute.KeyValue

	mu struct {
		sync.RWMutex
		operations map[string]bool // the names that have series of their own
		series     map[series][]metric.RecordOption
	}
}

// series holds the attributes that differ between calls.
type series struct{ operation, addr, code, errorType string }

// StartCall implements redis.Tracer.
func (d *durations) StartCall(ctx context.Context, call redis.CallInfo) (context.Context, func(redis.CallResult)) {
	spanCtx, endSpan := d.startSpan(ctx, call)
	start := time.Now()
	return spanCtx, func(r redis.CallResult) {
		took := time.Since(start)
		endSpan(r)
		s := series{call.Name, cmp.Or(r.Addr, d.addr), r.Code, errorType(r)}
		d.histogram.Record(spanCtx, took.Seconds(), d.attributes(s)...)
	}
}

func (d *durations) startSpan(ctx context.Context, call redis.CallInfo) (context.Context, func(redis.CallResult)) {
	if d.spans == nil {
		return ctx, func(redis.CallResult) {}
	}
	return d.spans.StartCall(ctx, call)
}

// attributes returns the attribute set of s. Sets are cached, because building one sorts and
// allocates.
func (d *durations) attributes(s series) []metric.RecordOption {
	d.mu.RLock()
	options, ok := d.mu.series[s]
	d.mu.RUnlock()
	if ok {
		return options
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.mu.operations) < maxOperations {
		d.mu.operations[s.operation] = true
	} else if !d.mu.operations[s.operation] {
		s.operation = otherOperation
	}
	if d.mu.series[s] == nil {
		all := append(with(d.always, server(s.addr)...), semconv.DBOperationName(s.operation))
		if s.code != "" {
			all = append(all, semconv.DBResponseStatusCode(s.code))
		}
		if s.errorType != "" {
			all = append(all, semconv.ErrorTypeKey.String(s.errorType))
		}
		d.mu.series[s] = []metric.RecordOption{metric.WithAttributes(all...)}
	}
	return d.mu.series[s]
}
