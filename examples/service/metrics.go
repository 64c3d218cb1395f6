package main

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	fdprometheus "github.com/fdengine/fullduplex/contrib/prometheus"
	"github.com/fdengine/fullduplex/redis"
)

// metrics handles GET /metrics.
func metrics(worker redis.QueueWorker) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(fdprometheus.NewCollector(func() map[string]any { return map[string]any{"jobs": worker.Client.Stats()} }))
	registry.MustRegister(queueGauges{worker})
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
}

// maxSeries bounds each gauge: the tenants with the most jobs get a series each, and the rest share the label "".
const maxSeries = 20

var (
	backlogGauge = prometheus.NewDesc("service_backlog_jobs", "Unfinished jobs, except those that are not due yet.", []string{"tenant"}, nil)
	deadGauge    = prometheus.NewDesc("service_dead_jobs", "Jobs that were given up.", []string{"tenant"}, nil)
)

// queueGauges ask Redis at each scrape. They are absent while it does not answer.
type queueGauges struct{ worker redis.QueueWorker }

func (queueGauges) Describe(out chan<- *prometheus.Desc) {
	out <- backlogGauge
	out <- deadGauge
}

func (g queueGauges) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()

	var backlog, dead []count
	for status, err := range g.worker.Statuses(ctx) {
		if err != nil {
			slog.Warn("cannot count the jobs", "error", err)
			return
		}
		backlog = append(backlog, count{status.Queue, max(status.Entries-status.Scheduled, 0)})
		dead = append(dead, count{status.Queue, status.Dead})
	}

	collectLargest(out, backlogGauge, backlog)
	collectLargest(out, deadGauge, dead)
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
