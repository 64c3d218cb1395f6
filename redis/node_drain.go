package redis

import (
	"time"

	"github.com/fdengine/fullduplex/pool"
)

const (
	maxDrain        = 10 * time.Second       // how long a demoted primary may take to refuse its outstanding commands
	maxDrainSilence = 500 * time.Millisecond // how long it may go without a reply meanwhile
	drainCheckEvery = 25 * time.Millisecond
)

// limitDrain closes old, the shared connection to a demoted primary, once its replies stop or after
// maxDrain. It returns when the engine no longer uses old.
func (n *node) limitDrain(old *pool.Conn) {
	defer func() { _ = old.Abort() }()
	tick := time.NewTicker(drainCheckEvery)
	defer tick.Stop()
	began := time.Now()
	progress, replies := began, n.engine.Stats().Replies
	for n.pool.conn.Load() == old {
		select {
		case <-tick.C:
		case <-n.engine.Done():
			return
		}
		now, stats := time.Now(), n.engine.Stats()
		// A pipeline counts as one reply, at its end. Until then its progress restarts OldestAge.
		restarted := stats.OldestAge > 0 && stats.OldestAge < now.Sub(progress)
		if restarted {
			progress = now.Add(-stats.OldestAge)
		} else if stats.Replies != replies {
			progress = now
		}
		replies = stats.Replies
		if now.Sub(progress) >= maxDrainSilence || now.Sub(began) >= maxDrain {
			return
		}
	}
}
