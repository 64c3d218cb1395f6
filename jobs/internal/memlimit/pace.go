package memlimit

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// Go lets the heap double between collections. A large heap of long-lived records does not need that
// much room, while a small one would be collected too often with less.
const (
	headroom   = 64 << 20
	minPercent = 40
)

// percentFor returns the GOGC value for a live heap of that many bytes.
func percentFor(live uint64) int { return int(max(minPercent, 100*headroom/max(live, headroom))) }

var pacing sync.Once

// PaceCollector adjusts GOGC after each collection, for the life of the process: from 100 for a small
// heap down to 40 for a large one.
func PaceCollector() { pacing.Do(pace) }

func pace() {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	debug.SetGCPercent(percentFor(live[0].Value.Uint64()))
	runtime.AddCleanup(new(*byte), func(struct{}) { pace() }, struct{}{})
}
