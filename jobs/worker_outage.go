package jobs

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/pool"
)

// waitLog logs why a worker is waiting although it reaches a leader, at most once a minute. The pool
// and the engine log all other outages. It is safe for concurrent use.
type waitLog struct {
	logger *pool.Logger
	mu     struct {
		sync.Mutex
		next time.Time
	}
}

func (l *waitLog) log(cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); !now.Before(l.mu.next) {
		l.mu.next = now.Add(time.Minute)
		l.logger.Log(slog.LevelWarn, "the leader does not serve the worker, which keeps trying", "reason", cause)
	}
}

// spentBudget reports whether a request failed only because it has used all its resends.
func spentBudget(err error) bool {
	return errors.Is(err, fdengine.ErrBudget) || errors.Is(err, wire.Uncertain)
}

// pauseAfter logs a LEASE that has used all its resends, and backs off before the next one.
func (r *runner) pauseAfter(ctx context.Context, err error) {
	r.Options.waitLog.log(err)
	select {
	case <-time.After(pool.Backoff{Min: r.Options.BackoffMin, Max: r.Options.BackoffMax}.Pause(budget)):
	case <-ctx.Done():
	}
}
