package setadmin

import (
	"context"

	"github.com/fdengine/fullduplex/redis"
)

// Limits is the JSON form of the limits that apply to a queue. Zero is no limit.
type Limits struct {
	Running   int     `json:"max_running"`
	Rate      float64 `json:"max_rate"`
	IsDefault bool    `json:"is_default,omitempty"` // the queue has none of its own, and the set has these
}

func limitsInForce(own, setDefault redis.Limits) Limits {
	if own == (redis.Limits{}) {
		return Limits{setDefault.Running, setDefault.PerSecond, setDefault != own}
	}
	return Limits{Running: own.Running, Rate: own.PerSecond}
}

// LimitsChange has new values for limits. Nil keeps a value.
type LimitsChange struct {
	Running *int     `json:"max_running"`
	Rate    *float64 `json:"max_rate"`
}

func (c LimitsChange) apply(l Limits) redis.Limits {
	if c.Running != nil {
		l.Running = *c.Running
	}
	if c.Rate != nil {
		l.Rate = *c.Rate
	}
	return redis.Limits{Running: l.Running, PerSecond: l.Rate}
}

// ChangeLimits returns the limits that apply to a queue after the change, which may be empty. A limit that
// the change omits keeps its value, even if that came from the set's default.
func ChangeLimits(ctx context.Context, w redis.QueueWorker, queue string, change LimitsChange) (Limits, error) {
	setDefault, err := w.Limits(ctx)
	if err != nil {
		return Limits{}, err
	}
	status, err := w.Queue(queue).Status(ctx)
	current := limitsInForce(status.Limits, setDefault)
	if err != nil || change == (LimitsChange{}) {
		return current, err
	}

	own := change.apply(current)
	return limitsInForce(own, setDefault), w.Queue(queue).SetLimits(ctx, own)
}

// ChangeDefaultLimits is like [ChangeLimits] for the set's default.
func ChangeDefaultLimits(ctx context.Context, w redis.QueueWorker, change LimitsChange) (Limits, error) {
	l, err := w.Limits(ctx)
	if err == nil && change != (LimitsChange{}) {
		l = change.apply(Limits{Running: l.Running, Rate: l.PerSecond})
		err = w.SetLimits(ctx, l)
	}
	return Limits{Running: l.Running, Rate: l.PerSecond}, err
}
