package worker

import (
	"runtime"
	"sync/atomic"
	"time"
)

const (
	// A quick yield takes at most quickYield, which allows for a system call, and quickJob for each job
	// that it gains. A longer one has waited for a handler that computes.
	quickYield = 100 * time.Microsecond
	quickJob   = 25 * time.Microsecond
	// After maxSlowYields in a row, only one call of gather in probeEvery yields.
	maxSlowYields = 8
	probeEvery    = 128
)

// gatherer lets jobs that are about to end do so, so that they share a command. It uses no timer, and
// waits for no blocked goroutine. It stops yielding while handlers compute, because their commands
// would then leave together, and the processors would be idle for the round trip.
type gatherer struct {
	sinceQuick atomic.Int64 // calls of gather since the last quick yield
}

// gather yields the processor for as long as that quickly lowers the number of missing jobs.
func (g *gatherer) gather(missing func() int) {
	before := missing()
	if before == 0 {
		return
	}
	calls := g.sinceQuick.Add(1)
	if calls > maxSlowYields && calls%probeEvery != 0 {
		return
	}
	for before > 0 {
		began := time.Now()
		runtime.Gosched()
		gained := before - missing()
		if time.Since(began) > quickYield+quickJob*time.Duration(gained) {
			return
		}
		g.sinceQuick.Store(0)
		if gained == 0 {
			return
		}
		before -= gained
	}
}
