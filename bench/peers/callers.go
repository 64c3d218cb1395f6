package main

import (
	"cmp"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// client is a connected instance of a client library under test.
type client struct {
	// caller returns the function that the i-th benchmark goroutine calls in a loop. That function
	// sends one or more commands, waits for the replies and checks them.
	caller func(i int) func() error
	// verify, if set, checks the outcome after each timed interval of the benchmark, and is not
	// timed itself. It receives the number of calls in that interval.
	verify func(calls int64) error
	close  func() error
	// serverTime, if set, returns the CPU time that the server has used so far.
	serverTime func() (time.Duration, error)
}

// sampleEvery is the latency sampling interval, in calls. Timing every call would add up to a tenth
// to its cost.
const sampleEvery = 17

// callerGroup runs the goroutines that call a client. They are kept and parked between the timed
// intervals of a benchmark, because new goroutines would spend much of a short interval growing
// their stacks.
type callerGroup struct {
	client   client
	commands int  // commands per call
	work     int  // busy-loop iterations after each call, to simulate application work
	busy     bool // other goroutines compute on all threads during a timed interval

	wake           []chan struct{}
	active, alive  sync.WaitGroup
	stop           atomic.Bool
	calls, samples atomic.Int64
	latencies      []time.Duration
	errs           []error // the error of each calling goroutine, or nil
}

// startCallers starts one goroutine for each caller in the workload l, and takes ownership of c.
// spins is the number of busy-loop iterations that take one microsecond.
func startCallers(c client, l load, spins float64) *callerGroup {
	g := &callerGroup{
		client: c, commands: max(l.batch, 1), work: int(float64(l.work) * spins), busy: l.busy,
		latencies: make([]time.Duration, 1<<13), errs: make([]error, l.callers),
	}
	for i := range l.callers {
		call, wake := c.caller(i), make(chan struct{}, 1)
		g.wake = append(g.wake, wake)
		g.alive.Go(func() {
			sequence := i // offset, so that the goroutines sample their latency on different calls
			for range wake {
				n, err := g.repeat(call, sequence)
				sequence, g.errs[i] = sequence+n, err
				g.calls.Add(int64(n))
				g.active.Done()
			}
		})
	}
	return g
}

// repeat runs call at least once, and then until the timed interval is over or a call fails.
func (g *callerGroup) repeat(call func() error, sequence int) (n int, err error) {
	for ; err == nil && (n == 0 || !g.stop.Load()); n++ {
		if (sequence+n)%sampleEvery == 0 {
			from := time.Now()
			err = call()
			if at := int(g.samples.Add(1)) - 1; at < len(g.latencies) {
				g.latencies[at] = time.Since(from)
			}
		} else {
			err = call()
		}
		spin(g.work)
	}
	return n, err
}

// measure runs the callers for the given length of time and returns the measurements. Calls in
// flight at the end are completed and counted.
func (g *callerGroup) measure(length time.Duration) (r result, err error) {
	serverTime := g.client.serverTime
	if serverTime == nil {
		serverTime = func() (time.Duration, error) { return 0, nil }
	}
	serverBefore, err := serverTime()
	if err != nil {
		return r, err
	}

	var before, after runtime.MemStats
	g.stop.Store(false)
	g.active.Add(len(g.wake))
	runtime.ReadMemStats(&before)
	begun, used := time.Now(), processCPU()
	if g.busy {
		occupyThreads(&g.active, &g.stop)
	}
	for _, wake := range g.wake {
		wake <- struct{}{}
	}
	time.Sleep(length)
	g.stop.Store(true)
	g.active.Wait()
	elapsed, spent := time.Since(begun), processCPU()-used
	runtime.ReadMemStats(&after)
	serverAfter, err := serverTime()
	if err != nil {
		return r, err
	}

	calls := g.calls.Swap(0)
	commands := float64(calls) * float64(g.commands)
	r[rate] = commands / elapsed.Seconds() / 1000
	r[cpu] = float64(spent) / commands
	r[serverCPU] = float64(serverAfter-serverBefore) / commands
	r[allocs] = float64(after.Mallocs-before.Mallocs) / commands
	if took := g.latencies[:min(len(g.latencies), int(g.samples.Swap(0)))]; len(took) > 0 {
		slices.Sort(took)
		r[p99] = percentile(took, 99)
	}
	if err = cmp.Or(g.errs...); err == nil && g.client.verify != nil {
		err = g.client.verify(calls)
	}
	return r, err
}

// percentile returns a percentile of the sorted latencies, in us.
func percentile(sorted []time.Duration, percent int) float64 {
	return float64(sorted[len(sorted)*percent/100]) / 1000
}

// close stops the goroutines and closes the client.
func (g *callerGroup) close() error {
	for _, wake := range g.wake {
		close(wake)
	}
	g.alive.Wait()
	return g.client.close()
}
