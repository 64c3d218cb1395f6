package queuepage

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

// BenchmarkLargeSet loads views of 10,000 queues with a million jobs, half of them in one queue. Each view has a
// new handler, so nothing is cached. "watched" gives the server's commands a second while people
// look at different pages for a minute.
func BenchmarkLargeSet(b *testing.B) {
	const queues, failing, jobs = 10_000, 20_000, 1_000_000
	f := start(b)
	f.add(failing, func(i int) enqueue.Job {
		return enqueue.Job{Queue: fmt.Sprint("t", i%20), Task: []string{"die", "", ""}[i%3], Payload: []byte("down")}
	})
	f.work()
	f.add(jobs-failing, func(i int) enqueue.Job {
		return enqueue.Job{Queue: fmt.Sprint("t", i%2*(i/2%queues)), Payload: []byte("x")}
	})

	// watch sends the requests of a first view.
	watch := func(page int, list string) {
		for _, q := range get[stats](f, fmt.Sprint("route=stats&page=", page)).Failing {
			get[jobPage](f, "route=jobs&state=retrying&queue="+q.Name)
			get[jobPage](f, "route=jobs&state=dead&queue="+q.Name)
		}
		get[jobPage](f, "route=jobs&"+list)
	}
	measure := func(name string, view func()) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				var err error
				f.handler, err = New(Options{Sets: []redis.QueueWorker{f.set}, ReadToken: readToken})
				require.NoError(b, err)
				view()
			}
		})
	}
	measure("first view", func() { watch(0, "state=failing") })
	for _, state := range []string{"waiting", "retrying", "dead"} {
		measure(state, func() { require.Len(b, get[jobPage](f, "route=jobs&queue=t0&state="+state).Jobs, jobsPerPage) })
	}

	b.Run("watched", func(b *testing.B) {
		require.Equal(b, queues, get[stats](f, "route=stats").QueueCount)
		began, before := time.Now(), f.commands()
		for b.Loop() {
			var viewers sync.WaitGroup
			for i := range 50 {
				viewers.Go(func() {
					for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(maxAge) {
						send(f.handler, readToken, "GET", fmt.Sprint("route=stats&page=", i), "")
						send(f.handler, readToken, "GET", fmt.Sprint("route=jobs&state=waiting&queue=t", i), "")
					}
				})
			}
			viewers.Wait()
		}
		b.ReportMetric(float64(f.commands()-before)/time.Since(began).Seconds(), "commands/s")
	})
}
