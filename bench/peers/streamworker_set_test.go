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

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	children "github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

var setRounds = flag.Int("set.rounds", 6, "turns of each contender in each row of BenchmarkStreamWorkerSet")

const someTenants, manyTenants, idleWorkers = 200, 10_000, 20

// BenchmarkStreamWorkerSet prints how a set of queues compares with asynq; see make peers-worker.
func BenchmarkStreamWorkerSet(b *testing.B) {
	var rows []string
	for _, part := range []struct {
		name    string
		measure func(setBench) []setRow
	}{
		{"backlog", setBench.backlogs}, {"baseline", setBench.againstBaseline}, {"hung", setBench.hungQueue}, {"idle", setBench.idleWorkers},
		{"start", setBench.starts}, {"kill", setBench.kills}, {"enqueue", setBench.enqueues}, {"growth", setBench.growth},
	} {
		b.Run(part.name, func(b *testing.B) {
			for _, row := range part.measure(setBench{b, testserver.StartRedis(b, testserver.RedisOptions{})}) {
				rows = append(rows, row.String())
			}
		})
	}

	fmt.Println("| Load | Set of queues | Compared with | Ratio | Must | Met |")
	fmt.Println("|---|---:|---:|---:|---|---|")
	fmt.Println(strings.Join(rows, "\n"))
}

// setRow is a row of the table. The other contender is asynq, unless load names it.
type setRow struct {
	load         string
	ours, theirs float64
	ratio        estimate // zero for a row without rounds
	must         string
	met          bool
}

func (r setRow) String() string {
	ratio, met := "", "**no**"
	if r.ratio != (estimate{}) {
		ratio = r.ratio.String()
	}
	switch {
	case r.must == "":
		met = ""
	case r.met:
		met = "yes"
	}

	figure := func(v float64) string {
		if v == 0 || v >= 10 {
			return fmt.Sprintf("%.0f", v)
		}
		return fmt.Sprintf("%.2g", v)
	}
	return fmt.Sprintf("| %s | %s | %s | %s | %s | %s |", r.load, figure(r.ours), figure(r.theirs), ratio, r.must, met)
}

// rateRow is met if the whole interval of the ratio reaches least. A least of 0 is no target.
func rateRow(load string, ours, theirs []float64, least float64) setRow {
	ratio := ratioByRound(ours, theirs)
	row := setRow{load: load, ours: geometricMean(ours), theirs: geometricMean(theirs), ratio: ratio, met: ratio.low >= least}
	if least > 0 {
		row.must = fmt.Sprint("ratio at least ", least)
	}
	return row
}

// interleave returns the result of each of n contenders in each round. They take turns in random order, on an empty server.
func (b setBench) interleave(n int, turn func(contender int) float64) [][]float64 {
	results := make([][]float64, n)
	for range *setRounds {
		for _, i := range rand.Perm(n) {
			b.server.Text("FLUSHALL")
			runtime.GC()
			results[i] = append(results[i], turn(i))
		}
	}
	return results
}

// awaitCount waits until count reaches n, for at most limit, and returns the count.
func awaitCount(count *atomic.Int64, n int, limit time.Duration) int {
	for began := time.Now(); int(count.Load()) < n && time.Since(began) < limit; {
		time.Sleep(2 * time.Millisecond)
	}
	return int(count.Load())
}

// loneStream is a StreamWorker on the stream of the set's first queue, and so with the same entries.
type loneStream struct{ setSystem }

func (loneStream) serve(ctx context.Context, addr string, queues []string, handle tenantHandler) error {
	c, err := redis.New(redis.Options{Addr: addr})
	if err != nil {
		return err
	}
	defer c.Close()

	return redis.StreamWorker{
		Client: c, Options: redis.StreamOptions{Stream: tenantSet + ":{" + queues[0] + "}", Group: "workers"}, Parallel: setParallel, Delete: true,
		Handle: func(_ context.Context, j *redis.Job) error { handle(j.Payload()); return nil },
	}.Run(ctx)
}

func (b setBench) backlogs() (rows []setRow) {
	for _, load := range []struct{ queues, each int }{{1, 40_000}, {someTenants, 200}, {manyTenants, 8}} {
		contenders := bothSystems
		if load.queues == 1 {
			contenders = append(slices.Clone(contenders), loneStream{})
		}
		rates := b.interleave(len(contenders), func(i int) float64 { return b.backlogRate(contenders[i], tenants(load.queues), load.each) })

		name := fmt.Sprintf("Jobs/s from a backlog, queues: %d", load.queues)
		if load.queues == 1 {
			rows = append(rows, rateRow(name, rates[0], rates[1], 4), rateRow(name+", beside `StreamWorker`", rates[0], rates[2], 0))
		} else {
			rows = append(rows, rateRow(name, rates[0], rates[1], 2))
		}
	}
	return rows
}

// backlogRate ends while most queues still have jobs, because asynq asks each empty one in vain.
func (b setBench) backlogRate(y queueSystem, queues []string, each int) float64 {
	const warmup, window = time.Second, 500 * time.Millisecond // at most
	jobs := len(queues) * each
	b.fill(y, queues, each, drainPayload)

	var started atomic.Int64
	defer b.startWorkers(y, 1, queues, func([]byte) { started.Add(1) })()
	require.Positive(b, awaitCount(&started, 1, children.Timeout))
	first, began := awaitCount(&started, jobs/10, warmup), time.Now()
	last := awaitCount(&started, jobs*7/10, window)
	require.Greater(b, last, first)
	return float64(last-first) / time.Since(began).Seconds()
}

// startIdle runs n workers until stop, and returns once they have served a job in each queue.
func (b setBench) startIdle(y queueSystem, n int, queues []string, handle tenantHandler) (stop func()) {
	b.server.Text("FLUSHALL")
	b.fill(y, queues, 1, "")

	var served atomic.Int64
	stop = b.startWorkers(y, n, queues, func(payload []byte) {
		if len(payload) == 0 {
			served.Add(1)
		} else {
			handle(payload)
		}
	})
	require.Equal(b, len(queues), awaitCount(&served, len(queues), children.Timeout))
	return stop
}

func (b setBench) hungQueue() []setRow {
	const each, hangs = 5, "hangs"
	queues := tenants(someTenants)
	healthy := each * (len(queues) - 1)

	var served [2]float64
	for i, y := range bothSystems {
		var started, hung atomic.Int64
		release := make(chan struct{})
		stop := b.startIdle(y, 1, queues, func(payload []byte) {
			if string(payload) == hangs {
				hung.Add(1)
				<-release
			} else {
				started.Add(1)
			}
		})

		b.fill(y, queues[:1], 1000, hangs)
		require.Positive(b, awaitCount(&hung, setParallel, 2*time.Second))
		b.fill(y, queues[1:], each, drainPayload)
		served[i] = float64(awaitCount(&started, healthy, 3*time.Second))
		close(release)
		stop()
	}
	return []setRow{{
		load: "Jobs of 199 queues that start within 3 s beside a hung one", ours: served[0], theirs: served[1],
		must: fmt.Sprint("all ", healthy), met: int(served[0]) == healthy,
	}}
}

func (b setBench) idleWorkers() []setRow {
	queues := tenants(manyTenants)
	commandsOver := func(window time.Duration) float64 {
		before, began := b.info("total_commands_processed"), time.Now()
		time.Sleep(window)
		return (b.info("total_commands_processed") - before) / time.Since(began).Seconds()
	}
	connected := func() float64 { return b.info("connected_clients") - 1 } // one is that of INFO

	// The workers check an idle queue every 38 to 58 s, so the second window has each check once, in its mean period.
	stop := b.startIdle(setSystem{}, idleWorkers, queues, nil)
	settling := commandsOver(36 * time.Second)
	commands, connections := commandsOver(48*time.Second), connected()
	stop()

	// asynq polls whether or not a queue has had jobs. Its servers are killed, because they would take long to stop.
	b.server.Text("FLUSHALL")
	defer b.startChild(asynqIdles, 1, "").Kill()
	theirSettling := commandsOver(3 * time.Second)
	theirCommands, theirConnections := commandsOver(3*time.Second), connected()

	const load = "20 idle workers, 10,000 queues: "
	return []setRow{
		{load: load + "connections", ours: connections, theirs: theirConnections, must: "at most 40", met: connections <= 40},
		{load: load + "commands/s", ours: commands, theirs: theirCommands, must: "under 1,000", met: commands < 1000},
		{load: load + "commands/s just after the last job", ours: settling, theirs: theirSettling},
	}
}

// starts times jobs from the call that adds them to their handler. Each goes to a queue that has been idle for seconds.
func (b setBench) starts() []setRow {
	const exits, calls, callEvery = 10, 400, 15 * time.Millisecond
	queues := tenants(someTenants)

	var slowest, percentile [2]float64
	for i, y := range bothSystems {
		waited := make(chan float64, calls)
		stop := b.startIdle(y, 1, queues, func(payload []byte) {
			added, err := time.Parse(time.RFC3339Nano, string(payload))
			assert.NoError(b, err)
			waited <- time.Since(added).Seconds() * 1000
		})
		next := func() float64 {
			require.Eventually(b, func() bool { return len(waited) > 0 }, children.Timeout, time.Millisecond)
			return <-waited
		}
		time.Sleep(2 * time.Second)

		for _, queue := range queues[len(queues)-exits:] {
			require.NoError(b, b.startChild(addsOne, i, queue).AwaitExit(b.Context(), 0))
			slowest[i] = max(slowest[i], next())
		}

		add, closeClient := y.client(b.B, b.server.Addr())
		waits := make([]float64, calls)
		for n := range waits {
			require.NoError(b, add(queues[n%len(queues)], timestamp()))
			waits[n] = next()
			time.Sleep(callEvery/2 + rand.N(callEvery))
		}
		slices.Sort(waits)
		percentile[i] = waits[calls*99/100-1]
		closeClient()
		stop()
	}

	const load = "Start in an idle queue, ms: "
	return []setRow{
		{load: load + "slowest from a program that exits", ours: slowest[0], theirs: slowest[1], must: "at most 2,000", met: slowest[0] <= 2000},
		{load: load + "99th percentile from a running one", ours: percentile[0], theirs: percentile[1], must: "at most 20", met: percentile[0] <= 20},
	}
}

func (b setBench) kills() []setRow {
	queues := tenants(someTenants)
	spent := b.interleave(len(bothSystems), func(i int) (reserved float64) {
		b.fill(bothSystems[i], queues, 50, drainPayload)
		worker := b.startChild(works, i, "")
		require.Eventually(b, func() bool { return strings.Contains(worker.Output(), childWorks) }, children.Timeout, time.Millisecond)
		time.Sleep(50*time.Millisecond + rand.N(100*time.Millisecond))
		worker.Kill()

		for _, queue := range queues {
			reserved += float64(bothSystems[i].reserved(b.server, queue))
		}
		return reserved
	})

	most := slices.Max(spent[0])
	require.Positive(b, most, "no kill met a job")
	return []setRow{{
		load: "Most tries spent by a `kill -9`", ours: most, theirs: slices.Max(spent[1]),
		must: fmt.Sprint("at most ", 2*setParallel), met: most <= 2*setParallel,
	}}
}

func (b setBench) enqueues() []setRow {
	queues := tenants(1000)
	rates := b.interleave(len(bothSystems), func(i int) float64 {
		add, closeClient := bothSystems[i].client(b.B, b.server.Addr())
		defer closeClient()
		ctx, stop := context.WithCancel(b.Context())
		var callers sync.WaitGroup
		defer func() { stop(); callers.Wait() }()

		var added atomic.Int64
		for range setCallers {
			callers.Go(func() {
				for ctx.Err() == nil {
					if err := add(queues[rand.N(len(queues))], drainPayload); err != nil {
						b.Error(err) // an assertion in each call would read the stack under a lock
						return
					}
					added.Add(1)
				}
			})
		}

		first, began := awaitCount(&added, 5*len(queues), children.Timeout), time.Now()
		time.Sleep(400 * time.Millisecond)
		return float64(int(added.Load())-first) / time.Since(began).Seconds()
	})
	return []setRow{rateRow("`Enqueue` calls/s of 64 callers over 1,000 queues", rates[0], rates[1], 2)}
}

// growth compares the set with itself, at a tenth of the queues.
func (b setBench) growth() (rows []setRow) {
	const each = 3
	sizes := []int{manyTenants, manyTenants / 10}
	var workerKiB, serverKiB [2][]float64
	millis := b.interleave(len(sizes), func(i int) float64 {
		queues, jobs := tenants(sizes[i]), each*sizes[i]
		empty := b.info("used_memory")
		b.fill(setSystem{}, queues, each, drainPayload)
		before := liveKiB()

		var started atomic.Int64
		began := time.Now()
		defer b.startWorkers(setSystem{}, 1, queues, func([]byte) { started.Add(1) })()
		require.Equal(b, jobs, awaitCount(&started, jobs, children.Timeout))
		took := time.Since(began)

		workerKiB[i] = append(workerKiB[i], liveKiB()-before)
		serverKiB[i] = append(serverKiB[i], (b.info("used_memory")-empty)/1024)
		return took.Seconds() * 1000
	})

	add := func(what string, results [][]float64) {
		ratio := ratioByRound(results[0], results[1])
		rows = append(rows, setRow{
			"10,000 queues beside 1,000: " + what, geometricMean(results[0]), geometricMean(results[1]), ratio, "ratio not above 10", ratio.low <= 10,
		})
	}
	add("ms to run three jobs of each", millis)
	add("KiB of the worker", workerKiB[:])
	add("KiB of the server", serverKiB[:])
	return rows
}

// liveKiB returns the size of the live heap and the stacks.
func liveKiB() float64 {
	runtime.GC()
	runtime.GC() // the second empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64((m.HeapAlloc + m.StackInuse) >> 10)
}
