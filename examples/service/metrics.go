package main

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	fdprometheus "github.com/fdengine/fullduplex/contrib/prometheus"
	"github.com/fdengine/fullduplex/redis"
)

// metrics handles GET /metrics. It makes the worker note its successes, so call it before Run. alerts.yml has the alerts.
func metrics(worker *redis.QueueWorker) http.Handler {
	collector := &queueGauges{worker: *worker, succeeded: map[string]time.Time{}}
	worker.Handle = collector.handle

	registry := prometheus.NewRegistry()
	registry.MustRegister(fdprometheus.NewCollector(func() map[string]any { return map[string]any{"jobs": collector.worker.Client.Stats()} }))
	registry.MustRegister(collector)
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
}

const (
	// maxSeries bounds each gauge: the tenants with the most jobs get a series each, and the rest share the label "".
	maxSeries = 20
	// failingAfter is how long a tenant with retries must have had no success to count as failing.
	failingAfter = 2 * time.Minute
)

// tenantStatus is what the gauges say about one tenant.
type tenantStatus struct {
	redis.QueueStatus
	failing bool
}

var gauges = []struct {
	desc *prometheus.Desc
	of   func(tenantStatus) int64
}{
	{describe("backlog", "Unfinished jobs, except the scheduled ones."), func(s tenantStatus) int64 { return s.Entries - s.Scheduled }},
	{describe("running", "Jobs that a worker has taken."), func(s tenantStatus) int64 { return s.Running }},
	{describe("retrying", "Jobs that pause after a failure."), func(s tenantStatus) int64 { return s.Retrying }},
	{describe("scheduled", "Jobs that are not due yet."), func(s tenantStatus) int64 { return s.Scheduled }},
	{describe("dead", "Jobs that were given up."), func(s tenantStatus) int64 { return s.Dead }},
	{describe("failing", "The retrying jobs of a tenant that has had no success in this process lately."), func(s tenantStatus) int64 {
		if s.failing {
			return s.Retrying
		}
		return 0
	}},
}

func describe(kind, help string) *prometheus.Desc {
	return prometheus.NewDesc("service_"+kind+"_jobs", help, []string{"tenant"}, nil)
}

// queueGauges ask Redis at each scrape. They are absent while it does not answer.
type queueGauges struct {
	worker redis.QueueWorker

	mu        sync.Mutex
	succeeded map[string]time.Time // by tenant; a scrape removes the old ones
}

func (g *queueGauges) handle(ctx context.Context, job *redis.Job) error {
	err := g.worker.Handle(ctx, job)
	if err == nil {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.succeeded[job.Queue] = time.Now()
	}
	return err
}

func (g *queueGauges) recentSuccesses() map[string]time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.succeeded, func(_ string, at time.Time) bool { return time.Since(at) > failingAfter })
	return maps.Clone(g.succeeded)
}

func (*queueGauges) Describe(out chan<- *prometheus.Desc) {
	for _, gauge := range gauges {
		out <- gauge.desc
	}
}

func (g *queueGauges) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()

	succeeded := g.recentSuccesses()
	var tenants []tenantStatus
	for status, err := range g.worker.Statuses(ctx) {
		if err != nil {
			slog.Warn("cannot count the jobs", "error", err)
			return
		}
		tenants = append(tenants, tenantStatus{status, succeeded[status.Queue].IsZero()})
	}

	for _, gauge := range gauges {
		var counts []count
		for _, s := range tenants {
			counts = append(counts, count{s.Queue, gauge.of(s)})
		}
		collectLargest(out, gauge.desc, counts)
	}
}

type count struct {
	tenant string
	jobs   int64
}

func collectLargest(out chan<- prometheus.Metric, gauge *prometheus.Desc, counts []count) {
	slices.SortStableFunc(counts, func(a, b count) int { return cmp.Compare(b.jobs, a.jobs) })

	var rest int64
	for i, c := range counts {
		if i < maxSeries {
			out <- prometheus.MustNewConstMetric(gauge, prometheus.GaugeValue, float64(c.jobs), c.tenant)
		} else {
			rest += c.jobs
		}
	}
	out <- prometheus.MustNewConstMetric(gauge, prometheus.GaugeValue, float64(rest), "")
}
