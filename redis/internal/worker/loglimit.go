package worker

import (
	"sync/atomic"
	"time"
)

// logLimit spaces the lines about a fault that thousands of jobs or queues can share.
type logLimit struct{ last atomic.Pointer[time.Time] }

// allow reports whether a line may be logged now, at least every after the last one.
func (l *logLimit) allow(every time.Duration) bool {
	last := l.last.Load()
	if last != nil && time.Since(*last) < every {
		return false
	}
	return l.last.CompareAndSwap(last, new(time.Now()))
}
