package memlimit

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"sync/atomic"
)

// By default, Go lets the heap double between collections. A large heap of long-lived records does
// not need that much room, so it may grow by only minPercent. A small heap may grow by up to
// headroom bytes, so that it is not collected too often.
const (
	headroom   = 64 << 20
	minPercent = 40
)

// percentFor returns the GOGC value for a live heap of the given size in bytes. The transient
// argument is the part of that heap that will soon be garbage.
func percentFor(live, transient int64) int {
	lasting := max(live-transient, 0)
	return int(max(100*headroom, minPercent*lasting) / max(live, headroom))
}

var (
	pacing    sync.Once
	transient atomic.Int64
)

// Transient declares that a large allocation will soon be garbage. Until release is called, those
// bytes do not increase the heap growth allowed between collections.
func Transient(bytes int64) (release func()) {
	transient.Add(bytes)
	return sync.OnceFunc(func() { transient.Add(-bytes) })
}

// PaceCollector adjusts GOGC after each collection, for the life of the process: from 100 for a small
// heap down to 40 for a large one.
func PaceCollector() { pacing.Do(pace) }

func pace() {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	debug.SetGCPercent(percentFor(int64(live[0].Value.Uint64()), transient.Load()))
	runtime.AddCleanup(new(*byte), func(struct{}) { pace() }, struct{}{})
}
