package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

var dueRounds = flag.Int("worker.duerounds", 4, "turns of each contender in BenchmarkStreamWorkerDue")

const dueJobs = 100_000

// dueWorker runs jobs that it finds parked and due.
func (l drainLoad) dueWorker() drainer {
	return l.onStream(func(ctx context.Context, c *redis.Client, handle func()) {
		const park = "for _, job in ipairs(redis.call('XRANGE', KEYS[1], '-', '+')) do redis.call('ZADD', KEYS[2], 0, job[1] .. ' 0') end"
		l.server.Text("EVAL", park, "2", "jobs", "{jobs}:later:workers")
		l.server.Text("XGROUP", "CREATE", "jobs", "workers", "$")

		require.NoError(l.b, redis.StreamWorker{
			Client: c, Options: redis.StreamOptions{Stream: "jobs", Group: "workers"}, Parallel: l.parallel, Delete: true, MaxPause: time.Hour,
			Handle: func(context.Context, *redis.Job) error { handle(); return nil },
		}.Run(ctx))
	})
}

// dueAsynq runs scheduled tasks whose time has come.
func (l drainLoad) dueAsynq(ctx context.Context, n int, handle func()) {
	c, err := redis.New(redis.Options{Addr: l.server.Addr()})
	require.NoError(l.b, err)
	defer c.Close()
	p, err := enqueue.NewAsynq(c, enqueue.AsynqOptions{})
	require.NoError(l.b, err)

	job := enqueue.Job{Task: "job", Payload: []byte(drainPayload), Due: time.Now().Add(time.Hour)}
	for range n {
		require.NoError(l.b, p.EnqueueAsync(ctx, job, func(string, error) {}))
	}
	_, err = p.Shutdown(ctx)
	require.NoError(l.b, err)

	const scheduled = "asynq:{default}:scheduled"
	require.Equal(l.b, n, l.server.Int("ZUNIONSTORE", scheduled, "1", scheduled, "WEIGHTS", "0"))
	l.serveAsynq(ctx, handle)
}

// BenchmarkStreamWorkerDue prints the rates of jobs that are due together, from the first start to the last.
func BenchmarkStreamWorkerDue(b *testing.B) {
	s := testserver.StartRedis(b, testserver.RedisOptions{})
	l := drainLoad{b, s, s.Addr(), 64}
	contenders := []drainer{l.dueWorker(), l.dueAsynq, l.worker(0)}

	rates := make([][]float64, len(contenders))
	for range *dueRounds {
		for _, i := range rand.Perm(len(contenders)) {
			rates[i] = append(rates[i], l.rateAfter(contenders[i], 1, dueJobs-1))
		}
	}

	fmt.Println("| Due jobs/s | asynq's scheduled ones | Ratio | New jobs | Ratio |")
	fmt.Println("|---:|---:|---:|---:|---:|")
	fmt.Printf("| %.0f |", geometricMean(rates[0]))
	for _, other := range rates[1:] {
		fmt.Printf(" %.0f | %v |", geometricMean(other), ratioByRound(rates[0], other))
	}
	fmt.Println()
}
