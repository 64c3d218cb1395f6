package main

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

// BenchmarkTenantLoad stores the same jobs in 1,000 queues with jobsub, with jobsub --resume, and with Enqueue from
// 64 callers. Each iteration runs all three, and begins with another. It reports the median of jobsub's rate divided
// by that of Enqueue, and times all of a run, from its start to its exit.
func BenchmarkTenantLoad(b *testing.B) {
	const jobs, tenants = 100_000, 1000
	name := filepath.Join(b.TempDir(), "jobs.ndjson")
	require.NoError(b, os.WriteFile(name, []byte(tenantLines(jobs, tenants)), 0o600))

	compare := func(b *testing.B, r *tenantRig) {
		submit := func(flags ...string) {
			s, errs := r.submit("", append(flags, name)...)
			require.Zero(b, s.Exit, errs)
		}
		loads := []func(){func() { enqueueAll(b, r, jobs, tenants) }, func() { submit() }, func() { submit(stateFlag(b)...) }}

		var rates, plain, resumable []float64
		for round := 0; b.Loop(); round++ {
			var seconds [3]float64
			for i := range loads {
				load := (round + i) % len(loads)
				for _, s := range r.masters {
					s.Text("FLUSHALL")
				}
				before, began := r.added(), time.Now()
				loads[load]()
				seconds[load] = time.Since(began).Seconds()
				require.Equal(b, jobs, r.added()-before)
			}
			rates = append(rates, jobs/seconds[0])
			plain, resumable = append(plain, seconds[0]/seconds[1]), append(resumable, seconds[0]/seconds[2])
		}

		for unit, values := range map[string][]float64{"Enqueue-jobs/s": rates, "jobsub/Enqueue": plain, "resume/Enqueue": resumable} {
			slices.Sort(values)
			b.ReportMetric(values[len(values)/2], unit)
		}
	}
	b.Run("server", func(b *testing.B) { compare(b, newTenantRig(b)) })
	b.Run("cluster", func(b *testing.B) { compare(b, newClusterTenantRig(b)) })
}

// enqueueAll adds the jobs of tenantLines from 64 callers.
func enqueueAll(b *testing.B, r *tenantRig, jobs, tenants int) {
	const callers = 64
	c, err := redis.Open(b.Context(), redis.Options{Addr: r.masters[0].Addr()})
	require.NoError(b, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	p, err := enqueue.NewStream(c, enqueue.StreamOptions{Set: "hooks"})
	require.NoError(b, err)

	var running sync.WaitGroup
	for caller := range callers {
		running.Go(func() {
			for i := caller; i < jobs; i += callers {
				_, err := p.Enqueue(b.Context(), enqueue.Job{Queue: tenantName(i % tenants), Payload: strconv.AppendInt(nil, int64(i+1), 10)})
				assert.NoError(b, err)
			}
		})
	}
	running.Wait()
	_, err = p.Shutdown(b.Context())
	require.NoError(b, err)
}
