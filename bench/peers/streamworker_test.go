package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hibiken/asynq"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

var drainRounds = flag.Int("worker.rounds", 15, "turns of each contender in each row of BenchmarkStreamWorker")

// drainTurn is about how long a contender is timed in each round.
const drainTurn = 120 * time.Millisecond

var drainPayload = strings.Repeat("x", 100)

// drainLoad is a row of the table.
type drainLoad struct {
	b        *testing.B
	server   *testserver.Redis
	addr     string // of the server, or of a relay to it
	parallel int
}

// drainer is a contender. It adds n jobs, calls handle for each until ctx is done, and checks that
// the server holds none afterwards.
type drainer func(ctx context.Context, n int, handle func())

// onStream wraps a consumer of the stream.
func (l drainLoad) onStream(consume func(ctx context.Context, c *redis.Client, handle func())) drainer {
	return func(ctx context.Context, n int, handle func()) {
		const chunk, add = 10_000, "for i = 1, ARGV[1] do redis.call('XADD', KEYS[1], '*', 'payload', ARGV[2]) end"
		for ; n > 0; n -= chunk {
			l.server.Text("EVAL", add, "1", "jobs", fmt.Sprint(min(n, chunk)), drainPayload)
		}
		c, err := redis.New(redis.Options{Addr: l.addr})
		require.NoError(l.b, err)
		defer c.Close()
		consume(ctx, c, handle)
		require.Zero(l.b, l.server.Int("XLEN", "jobs"))
	}
}

func (l drainLoad) worker(batch int) drainer {
	return l.onStream(func(ctx context.Context, c *redis.Client, handle func()) {
		require.NoError(l.b, redis.StreamWorker{
			Client: c, Options: redis.StreamOptions{Stream: "jobs", Group: "workers", Batch: batch}, Parallel: l.parallel, Delete: true,
			Handle: func(context.Context, *redis.Job) error { handle(); return nil },
		}.Run(ctx))
	})
}

func (l drainLoad) loop(batch int) drainer {
	return l.onStream(func(ctx context.Context, c *redis.Client, handle func()) {
		consumer, err := redis.NewStreamConsumer(c, redis.StreamOptions{Stream: "jobs", Group: "workers", Name: "loop", Batch: batch})
		require.NoError(l.b, err)
		defer consumer.Close()
		var running sync.WaitGroup
		for range l.parallel {
			running.Go(func() {
				for {
					job, err := consumer.Reserve(ctx)
					if err != nil {
						assert.Error(l.b, ctx.Err(), "Reserve: %v", err)
						return
					}
					handle()
					assert.NoError(l.b, job.Delete(context.Background()))
				}
			})
		}
		running.Wait()
	})
}

func (l drainLoad) asynq(ctx context.Context, n int, handle func()) {
	client := asynq.NewClient(asynq.RedisClientOpt{Addr: l.server.Addr()})
	defer client.Close()
	for range n {
		_, err := client.Enqueue(asynq.NewTask("job", []byte(drainPayload)))
		require.NoError(l.b, err)
	}
	l.serveAsynq(ctx, handle)
}

func (l drainLoad) serveAsynq(ctx context.Context, handle func()) {
	server := asynq.NewServer(asynq.RedisClientOpt{Addr: l.addr}, asynq.Config{
		Concurrency: l.parallel, LogLevel: asynq.ErrorLevel,
		TaskCheckInterval:        10 * time.Millisecond, // applies to an empty queue, so it only shortens the shutdown
		DelayedTaskCheckInterval: time.Second,           // as our worker
	})
	require.NoError(l.b, server.Start(asynq.HandlerFunc(func(context.Context, *asynq.Task) error { handle(); return nil })))
	<-ctx.Done()
	server.Shutdown()
	require.Zero(l.b, l.server.Int("EXISTS", "asynq:{default}:pending", "asynq:{default}:active"))
}

// drain has d run n jobs, and calls started with the number of each, from 1.
func (l drainLoad) drain(d drainer, n int, started func(int)) {
	l.server.Text("FLUSHALL")
	ctx, stop := context.WithTimeout(context.Background(), 3*time.Minute)
	defer stop()
	var starts atomic.Int64
	d(ctx, n, func() {
		i := int(starts.Add(1))
		started(i)
		if i == n {
			stop()
		}
	})
	require.EqualValues(l.b, n, starts.Load())
}

// rate returns the jobs per second over n jobs. Some untimed jobs go first, to open the connections.
func (l drainLoad) rate(d drainer, n int) float64 { return l.rateAfter(d, n/4, n) }

func (l drainLoad) rateAfter(d drainer, warmup, n int) float64 {
	var began, ended time.Time
	l.drain(d, warmup+n, func(i int) {
		switch i {
		case warmup:
			began = time.Now()
		case warmup + n:
			ended = time.Now()
		}
	})
	return float64(n) / ended.Sub(began).Seconds()
}

// compare returns the rate of each contender in each round. They take turns in random order.
func (l drainLoad) compare(contenders ...drainer) [][]float64 {
	rates, sizes := make([][]float64, len(contenders)), make([]int, len(contenders))
	for i, d := range contenders {
		sizes[i] = 400
		for range 2 {
			sizes[i] = max(int(l.rate(d, sizes[i])*drainTurn.Seconds()), 40)
		}
	}
	for range *drainRounds {
		for _, i := range rand.Perm(len(contenders)) {
			rates[i] = append(rates[i], l.rate(contenders[i], sizes[i]))
		}
	}
	return rates
}

func ratioByRound(ours, theirs []float64) estimate {
	ratios := slices.Clone(ours)
	for i := range ratios {
		ratios[i] /= theirs[i]
	}
	return estimateOf(ratios)
}

// BenchmarkStreamWorker prints the rates of instant jobs; see make peers-worker.
func BenchmarkStreamWorker(b *testing.B) {
	s := testserver.StartRedis(b, testserver.RedisOptions{})
	fmt.Println("| Added round trip | `Parallel` | Worker, jobs/s | asynq | Ratio | Worker with `Batch` | Bare loop | Ratio |")
	fmt.Println("|---|---:|---:|---:|---:|---:|---:|---:|")
	for _, rtt := range []time.Duration{0, 2 * time.Millisecond} {
		for _, parallel := range []int{8, 64} {
			l := drainLoad{b, s, relay.WithLatency(b, s.Addr(), rtt), parallel}
			fmt.Printf("| %d ms | %d |", rtt.Milliseconds(), parallel)
			for pair := range slices.Chunk(l.compare(l.worker(0), l.asynq, l.worker(parallel), l.loop(parallel)), 2) {
				fmt.Printf(" %.0f | %.0f | %v |", geometricMean(pair[0]), geometricMean(pair[1]), ratioByRound(pair[0], pair[1]))
			}
			fmt.Println()
		}
	}
}

// BenchmarkStreamWorkerMemory fails if the live heap and the stacks grow over a million jobs.
func BenchmarkStreamWorkerMemory(b *testing.B) {
	const step, toleranceKiB = 100_000, 2048
	s := testserver.StartRedis(b, testserver.RedisOptions{})
	l := drainLoad{b, s, s.Addr(), 64}
	kib := make([]uint64, 10)
	l.drain(l.worker(0), len(kib)*step, func(i int) {
		if i%step == 0 {
			runtime.GC()
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			kib[i/step-1] = (m.HeapAlloc + m.StackInuse) >> 10
		}
	})
	fmt.Println("KiB of heap and stacks after each 100,000 jobs:", kib)
	// Jobs go on during a collection, so a sample can include garbage.
	require.Less(b, slices.Min(kib[7:]), slices.Min(kib[:3])+toleranceKiB)
}
