package redis

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// Limits restrict the jobs of one queue, over all workers. Zero means no limit.
type Limits struct {
	// Running is the most jobs at once. A job counts until its outcome is stored, or after a crash until another worker
	// takes it. One that was canceled or has lost its reservation no longer counts, although its handler may still run.
	Running int
	// PerSecond is the most starts in a second, from 1e-8 to a million. They are evenly spaced, but one that is late
	// by up to 10 ms and a round trip of up to 250 ms is made up for. A retry is a start too.
	PerSecond float64
}

// encode returns the stored form of the limits, which is empty for none.
func (l Limits) encode() (string, error) {
	validRate := l.PerSecond == 0 || l.PerSecond >= 1e-8 && l.PerSecond <= 1e6
	switch {
	case l.Running < 0:
		return "", invalid("Limits.Running is %d, it must be at least 0", l.Running)
	case !validRate:
		return "", invalid("Limits.PerSecond is %v, it must be 0, or from 1e-8 to a million", l.PerSecond)
	case l == Limits{}:
		return "", nil
	case l.PerSecond == 0: // also a negative zero
		return decimal(l.Running) + " 0", nil
	}
	return decimal(l.Running) + " " + strconv.FormatFloat(l.PerSecond, 'f', -1, 64), nil
}

func decodeLimits(text string) Limits {
	running, rate, _ := strings.Cut(text, " ")
	perSecond, _ := strconv.ParseFloat(rate, 64)
	return Limits{Running: int(wholeOf(running)), PerSecond: perSecond}
}

// transitWait is the time in which a job that was taken usually reaches its handler.
const transitWait = 100 * time.Millisecond

// Pause keeps the queue's jobs from starting, until [Queue.Resume]. Once it has returned, no worker takes a further
// one. Running jobs go on, and producers can still add jobs. It works on a full server, and before the queue's first job.
//
// If jobs are running, it takes 100 ms, so that those which were just taken have usually begun by then.
func (q Queue) Pause(ctx context.Context) error {
	running, err := q.control(ctx, "pausing", "paused", "1")
	if running > 0 {
		ctxtime.Sleep(ctx, transitWait)
	}
	return err
}

// Resume undoes [Queue.Pause].
func (q Queue) Resume(ctx context.Context) error {
	_, err := q.control(ctx, "resuming", "paused", "")
	return err
}

// SetLimits replaces the queue's limits. They take the place of both limits of [QueueWorker.SetLimits], which apply
// again after a call with the zero value. They hold for each job that is taken once it has returned.
func (q Queue) SetLimits(ctx context.Context, l Limits) error {
	text, err := l.encode()
	if err == nil {
		_, err = q.control(ctx, "setting the limits of", "limits", text)
	}
	return err
}

var controlQueue = NewScript(queueset.Lua("queue", "write", "cursor", "control")).AllowReplay()

// control sets or removes a field of the queue's gate. After setting one, it returns the number of running jobs.
func (q Queue) control(ctx context.Context, doing, field, value string) (running int64, _ error) {
	if q.fault != nil {
		return 0, q.fault
	}

	cmd, err := q.client.doOwn(ctx, ownCall{script: controlQueue, keys: []string{q.key(), q.key() + queueset.Gate}, args: []string{field, value}})
	if err != nil {
		return 0, fmt.Errorf("redis: %s %q: %w", doing, q.key(), err)
	}
	q.announceAny(ctx, 1)
	return cmd.Int64()
}

var setDefaults = NewScript(queueset.Lua("defaults")).AllowReplay()

// SetLimits sets the limits of each queue that has none of its own. They are for each queue by itself, and not
// for their sum. The workers learn them within about a second.
func (w QueueWorker) SetLimits(ctx context.Context, l Limits) error {
	if err := w.validateSet(); err != nil {
		return failure.NotSent(nil, err)
	}
	text, err := l.encode()
	if err != nil {
		return err
	}

	set := queueset.Set(w.Set)
	before, err := w.storedLimits(ctx)
	if err == nil {
		_, err = w.Client.doOwn(ctx, ownCall{script: setDefaults, keys: []string{set.Defaults()}, args: []string{text}})
	}
	if err != nil {
		return fmt.Errorf("redis: setting the limits of %q: %w", w.Set, err)
	}

	// The former limits may have held back any queue. If this fails, a routine check finds it.
	if before != "" && before != text {
		names, _ := w.listNames(WithPrimary(ctx))
		_ = recheck(ctx, w.Client, set, allQueues, names)
	}
	return nil
}

// Limits returns those of [QueueWorker.SetLimits].
func (w QueueWorker) Limits(ctx context.Context) (Limits, error) {
	if err := w.validateSet(); err != nil {
		return Limits{}, failure.NotSent(nil, err)
	}
	text, err := w.storedLimits(ctx)
	if err != nil {
		return Limits{}, fmt.Errorf("redis: reading the limits of %q: %w", w.Set, err)
	}
	return decodeLimits(text), nil
}

func (w QueueWorker) storedLimits(ctx context.Context) (string, error) {
	text, err := Ask(WithPrimary(ctx), w.Client, Get(queueset.Set(w.Set).Defaults()), (*Cmd).Text)
	if err == Nil {
		return "", nil
	}
	return text, err
}
