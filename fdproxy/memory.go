package main

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	releaseEvery = 10 * time.Second
	// releaseAgain follows a release that had an effect. Pooled buffers and grown stacks take
	// several collections to go.
	releaseAgain = time.Second
)

// releaseMemory returns the memory of a burst to the system, until ctx ends. The runtime collects
// when the program allocates, so without this a quiet proxy would stay at its peak for minutes.
func releaseMemory(ctx context.Context) {
	for wait := releaseEvery; ; {
		_, cycles := memoryUse()
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
		before, now := memoryUse()
		if wait = releaseEvery; now > cycles+1 { // a busy proxy needs its memory
			continue
		}
		debug.FreeOSMemory()
		if after, _ := memoryUse(); after < before-before/32 {
			wait = releaseAgain
		}
	}
}

// memoryUse returns the bytes that the runtime holds, and the number of its collections.
func memoryUse() (bytes, cycles uint64) {
	s := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}, {Name: "/gc/cycles/total:gc-cycles"},
	}
	metrics.Read(s)
	return s[0].Value.Uint64() - s[1].Value.Uint64(), s[2].Value.Uint64()
}
