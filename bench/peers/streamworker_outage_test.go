package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

const (
	outageRTT    = 20 * time.Millisecond
	healthyJobs  = 1000
	healthyEvery = 10 * time.Millisecond
	idleSeconds  = 5
)

// BenchmarkStreamWorkerOutage prints how long healthy jobs wait beside failing and parked ones.
func BenchmarkStreamWorkerOutage(b *testing.B) {
	fmt.Println("| Beside | Median wait, ms | 99th percentile | Server commands/s without healthy jobs |")
	fmt.Println("|---|---:|---:|---:|")
	alone := measureWaits(b, "no other jobs", 0, nil)
	measureWaits(b, "5,000 failing jobs", 5000, errors.New("the service is down"))
	parked := measureWaits(b, "100,000 parked jobs", 100_000, redis.Snooze(time.Hour))
	require.LessOrEqual(b, parked, alone+2, "the window can hold one more tick of each timer")
}

// measureWaits prints the row for n jobs whose handler returns outcome, and returns its last column.
func measureWaits(b *testing.B, name string, n int, outcome error) (commands int) {
	s := testserver.StartRedis(b, testserver.RedisOptions{})
	defer s.Kill9()
	s.Text("EVAL", "for i = 1, ARGV[1] do redis.call('XADD', KEYS[1], '*', 'added', '') end", "1", "jobs", fmt.Sprint(n))
	var tried atomic.Int64
	began, waited := time.Now(), make(chan time.Duration, 2*healthyJobs)
	handle := func(_ context.Context, j *redis.Job) error {
		if added, err := time.ParseDuration(j.Fields["added"]); err == nil {
			waited <- time.Since(began) - added
			return nil
		}
		if j.Deliveries == 1 {
			tried.Add(1)
		}
		return outcome
	}
	stop := startOutageWorker(b, s.Addr(), handle) // the first tries are not measured, so they skip the link
	require.Eventually(b, func() bool { return int(tried.Load()) >= n }, 2*time.Minute, 10*time.Millisecond)
	stop()

	defer startOutageWorker(b, relay.WithLatency(b, s.Addr(), outageRTT), handle)()
	time.Sleep(time.Second)
	s.Text("CONFIG", "RESETSTAT")
	time.Sleep(idleSeconds * time.Second)
	total, err := strconv.Atoi(regexp.MustCompile(`total_commands_processed:(\d+)`).FindStringSubmatch(s.Text("INFO", "stats"))[1])
	require.NoError(b, err)

	witness, tick := s.Witness(), time.Tick(healthyEvery)
	for range healthyJobs {
		<-tick
		_, err := witness.Do("XADD", "jobs", "*", "added", time.Since(began).String())
		require.NoError(b, err)
	}
	require.Eventually(b, func() bool { return len(waited) >= healthyJobs }, time.Minute, 10*time.Millisecond)
	waits := make([]time.Duration, healthyJobs)
	for i := range waits {
		waits[i] = <-waited
	}
	slices.Sort(waits)
	median := waits[healthyJobs/2]
	fmt.Printf("| %s | %d | %d | %d |\n", name, median.Milliseconds(), waits[healthyJobs*99/100].Milliseconds(), total/idleSeconds)
	assert.Less(b, median, 5*outageRTT)
	return total / idleSeconds
}

func startOutageWorker(b *testing.B, addr string, handle func(context.Context, *redis.Job) error) (stop func()) {
	c, err := redis.New(redis.Options{Addr: addr})
	require.NoError(b, err)
	ctx, cancel := context.WithCancel(b.Context())
	var running sync.WaitGroup
	running.Go(func() {
		defer c.Close()
		assert.NoError(b, redis.StreamWorker{
			Client: c, Options: redis.StreamOptions{Stream: "jobs", Group: "workers"}, Handle: handle,
			Parallel: 64, Delete: true, MaxPause: time.Hour,
		}.Run(ctx))
	})
	return func() { cancel(); running.Wait() }
}
