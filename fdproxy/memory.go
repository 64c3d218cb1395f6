package main

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	releaseEvery = 10 * time.Second
	// releaseAgain is how soon to return memory to the operating system again if the last attempt
	// freed some. It is short because pooled buffers and grown stacks take several garbage
	// collections to be freed.
	releaseAgain = time.Second
)

// releaseMemory periodically returns unused memory to the operating system, until ctx is done. The
// runtime collects garbage when the program allocates, so a proxy that is idle after a burst would
// otherwise stay at its peak for minutes.
func releaseMemory(ctx context.Context) {
	for wait := releaseEvery; ; {
		_, cycles := memoryUse()
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
		before, now := memoryUse()
		wait = releaseEvery
		// Skip the forced garbage collection if several ran during the wait: the proxy is busy.
		if now > cycles+1 {
			continue
		}
		debug.FreeOSMemory()
		if after, _ := memoryUse(); after < before-before/32 {
			wait = releaseAgain
		}
	}
}

// memoryUse returns the bytes that the runtime holds, and the number of completed GC cycles.
func memoryUse() (bytes, cycles uint64) {
	s := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}, {Name: "/gc/cycles/total:gc-cycles"},
	}
	metrics.Read(s)
	return s[0].Value.Uint64() - s[1].Value.Uint64(), s[2].Value.Uint64()
}
