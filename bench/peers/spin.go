package main

import (
	"runtime"
	"sync"
	"time"
)

// spin computes for n iterations. It is not inlined, so that all clients run the same machine code.
// Its loop ends within the function's first 32 bytes, so no build puts it across two cache lines,
// where it would run slower than in the baseline's build.
//
//go:noinline
func spin(n int) {
	x := uint64(n)
	for ; n > 0; n-- {
		x = x*x + 1
	}
	runtime.KeepAlive(x) // keeps the loop from being optimized away
}

// calibrate returns how many iterations of the spin function's busy loop take a microsecond on an
// undisturbed CPU.
func calibrate() float64 {
	const iterations = 50_000
	best := time.Hour
	for range 200 {
		from := time.Now()
		spin(iterations)
		best = min(best, time.Since(from))
	}
	return iterations / (float64(best) / 1000)
}

// disturbance times a fixed computation on all CPUs and returns the slowdown factor relative to an
// idle machine.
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
