package api

import (
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs"
)

// watchOutages returns a function that reports the statistics of c's engine, with the whole length of an outage.
// The engine starts counting anew after each pause in its calls, and the heartbeats leave such pauses.
func watchOutages(c *jobs.Client) (stats func() fdengine.Stats) {
	var began atomic.Pointer[time.Time]
	stats = func() fdengine.Stats {
		s := c.Engine().Stats()
		if s.Outage == 0 {
			began.Store(nil)
			return s
		}

		began.CompareAndSwap(nil, new(time.Now().Add(-s.Outage)))
		if at := began.Load(); at != nil {
			s.Outage = time.Since(*at)
		}
		return s
	}

	if c == nil { // such a handler can still serve its pages
		return stats
	}

	go func() {
		for tick := time.Tick(time.Second); ; stats() {
			select {
			case <-tick:
			case <-c.Engine().Done():
				return
			}
		}
	}()
	return stats
}
