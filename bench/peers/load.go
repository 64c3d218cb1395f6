package main

import (
	"cmp"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// metric is one number of a result.
type metric int

const (
	rate   metric = iota // thousand commands a second
	cpu                  // of the client process, in ns per command
	p99                  // of the latency of a call, in us
	allocs               // per command
	replay               // how long commands that a dead connection left took, over how long as many new ones take
	memory               // of an unanswered command beyond its encoding, in bytes
	metrics
)

// result is what one client process measured in one cell; 0 where that was not measured.
type result [metrics]float64

// client is a contender that is connected.
type client struct {
	// caller returns what the i-th goroutine calls again and again: it sends a command, or a batch of them, waits, and
	// checks the replies.
	caller func(i int) func() error
	close  func() error
}

// measure runs one cell in this process. spins are those of a microsecond.
func measure(who contender, c cell, addr string, spins float64, length time.Duration) (r result, err error) {
	if who.measure != nil {
		return who.measure(addr)
	}
	cl, err := who.open(addr, c)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, cl.close()) }()
	calls := make([]func() error, c.callers)
	for i := range calls {
		calls[i] = cl.caller(i)
	}
	work := int(float64(c.work) * spins)
	if _, err := drive(calls, work, length/5); err != nil { // connections and pools are made now
		return r, err
	}
	r, err = drive(calls, work, length)
	if n := float64(c.batch); n > 0 {
		r[rate], r[cpu], r[allocs] = r[rate]*n, r[cpu]/n, r[allocs]/n
	}
	return r, err
}

// timed is how many calls are made for each whose latency is measured: two looks at the clock cost as much as a tenth of
// a call.
const timed = 17

// drive calls from a goroutine each, with work between the calls.
func drive(calls []func() error, work int, length time.Duration) (r result, err error) {
	var (
		wg            sync.WaitGroup
		stop          atomic.Bool
		sum, samples  atomic.Int64
		before, after runtime.MemStats
	)
	start, errs, took := make(chan struct{}), make([]error, len(calls)), make([]time.Duration, 1<<15)
	for i, call := range calls {
		wg.Go(func() {
			<-start
			var wrong error
			n := 0
			for ; wrong == nil && (n == 0 || !stop.Load()); n++ {
				if (n+i)%timed == 0 {
					from := time.Now()
					wrong = call()
					if at := int(samples.Add(1)) - 1; at < len(took) {
						took[at] = time.Since(from)
					}
				} else {
					wrong = call()
				}
				spin(work)
			}
			sum.Add(int64(n))
			errs[i] = wrong
		})
	}
	runtime.ReadMemStats(&before)
	begun, used := time.Now(), processCPU()
	close(start)
	time.Sleep(length)
	stop.Store(true)
	wg.Wait()
	elapsed, spent, total := time.Since(begun), processCPU()-used, sum.Load()
	runtime.ReadMemStats(&after)
	took, err = took[:min(len(took), int(samples.Load()))], cmp.Or(errs...)
	r[allocs] = float64(after.Mallocs-before.Mallocs) / float64(total)
	r[rate] = float64(total) / elapsed.Seconds() / 1000
	r[cpu] = float64(spent) / float64(total)
	if len(took) > 0 {
		slices.Sort(took)
		r[p99] = float64(took[len(took)*99/100]) / 1000
	}
	return r, err
}

// spin computes for n rounds.
func spin(n int) {
	x := uint64(n)
	for range n {
		x = x*6364136223846793005 + 1442695040888963407
	}
	runtime.KeepAlive(x) // else nothing is computed
}

// calibrate returns how many rounds of spin take a microsecond when nothing disturbs them.
func calibrate() float64 {
	const rounds = 50_000
	best := time.Hour
	for range 200 {
		from := time.Now()
		spin(rounds)
		best = min(best, time.Since(from))
	}
	return rounds / (float64(best) / 1000)
}

// disturbance is how much longer than on a quiet machine a computation on all CPUs takes now.
func disturbance(spins float64) float64 {
	const micros = 5000
	var wg sync.WaitGroup
	from := time.Now()
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() { spin(int(micros * spins)) })
	}
	wg.Wait()
	return float64(time.Since(from)) / 1000 / micros
}
