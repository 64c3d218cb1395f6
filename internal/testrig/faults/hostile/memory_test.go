package hostile

import (
	"runtime"
	"sync"
)

// meter tracks the peak size of the live heap.
type meter struct {
	base uint64
	mu   struct {
		sync.Mutex
		peak uint64
	}
}

func newMeter() *meter { return &meter{base: live()} }

func live() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// sample measures the live heap and updates the peak.
func (m *meter) sample() {
	n := live()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.peak = max(m.mu.peak, n)
}

// grown returns the peak growth of the live heap, in bytes, since the meter was created.
func (m *meter) grown() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return int64(max(m.mu.peak, m.base) - m.base)
}
