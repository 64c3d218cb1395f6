package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"
)

// minRelease is the shortest pause of a released job. It outlasts a rival's listing of the job as
// expired, with which that rival would claim it under an outdated delivery count.
const minRelease = 250 * time.Millisecond

// pause is a handler's choice of the time until the next run. The zero value is no choice.
type pause struct {
	chosen bool
	snooze bool // the run spends no try
	delay  time.Duration
}

type pauseError struct {
	error
	pause pause
}

func (e *pauseError) Unwrap() error { return e.error }

// Snooze implements redis.Snooze.
func Snooze(d time.Duration) error {
	return &pauseError{fmt.Errorf("snoozed for %v", d), pause{chosen: true, snooze: true, delay: d}}
}

// RetryAfter implements redis.RetryAfter.
func RetryAfter(d time.Duration, err error) error {
	if err == nil {
		err = fmt.Errorf("retry after %v", d)
	}
	return &pauseError{err, pause{chosen: true, delay: d}}
}

func pauseOf(err error) pause {
	if e, ok := errors.AsType[*pauseError](err); ok {
		return e.pause
	}
	return pause{}
}

// checkSnooze makes a snooze an ordinary failure if it is not allowed. ctx is the handler's.
func (w *Worker) checkSnooze(ctx context.Context, r result) result {
	switch {
	case !r.pause.snooze || r.final:
		return r
	case w.MaxPause == 0:
		r.reason = "a snooze is a failure without StreamWorker.MaxPause: " + r.reason
	case timedOut(ctx):
		r.reason = "a snooze is a failure after Timeout: " + r.reason
	default:
		return r
	}
	r.pause = pause{}
	return r
}

// timedOut reports whether the deadline of ctx has passed before any cancel, even if its timer is late.
func timedOut(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ok && !time.Now().Before(deadline) && ctx.Err() != context.Canceled
}

// delayOf returns the time until the next run of a job.
func (w *Worker) delayOf(job Job, p pause) time.Duration {
	longest := cmp.Or(w.MaxPause, w.TTR)
	if p.chosen {
		return min(max(p.delay, 0), longest)
	}
	return retryDelay(job.Deliveries(), longest)
}

// retryDelay returns the pause after a failed delivery. It doubles from a second up to longest. Up to
// half of it is dropped at random, so that jobs that failed together do not return together.
func retryDelay(deliveries int, longest time.Duration) time.Duration {
	const maxDoublings = 33 // more would overflow
	delay := min(time.Second<<min(max(deliveries-1, 0), maxDoublings), longest)
	return delay - rand.N(max(delay/2, 1))
}

// retry makes a failed job run again after its pause.
func (w *Worker) retry(ctx context.Context, job Job, r result) error {
	delay := w.delayOf(job, r.pause)
	w.queue.Log(slog.LevelWarn, "a job failed", "id", job.ID(), "try", job.Deliveries(), "delay", delay, "reason", r.reason)
	if delay > w.TTR {
		return w.park(ctx, job, delay, job.Deliveries())
	}
	return w.release(ctx, job, delay)
}

func (w *Worker) release(ctx context.Context, job Job, delay time.Duration) error {
	return w.repeat(ctx, job, func(ctx context.Context) error { return job.ReleaseAfter(ctx, max(delay, minRelease)) })
}

// park parks a job that has spent the given tries, or releases it if the server has no room.
func (w *Worker) park(ctx context.Context, job Job, delay time.Duration, spent int) error {
	w.countParking(job.ID(), 1)
	defer w.countParking(job.ID(), -1)
	err := w.repeat(ctx, job, func(ctx context.Context) error { return job.Park(ctx, delay, spent) })
	if err == nil || w.queue.Classify(err) != NoRoom {
		return err
	}
	w.queue.Log(slog.LevelWarn, "cannot park a job; it spends a try and returns within the TTR", "id", job.ID(), "reason", err)

	err = w.release(ctx, job, delay)
	if err != nil && w.queue.Classify(err) == Trimmed { // MaxPause allows no trim, so the job was canceled
		w.logLost(job, result{reason: "it has vanished while it was being parked"})
		return nil
	}
	return err
}

func (w *Worker) countParking(id string, change int) {
	w.parking.Lock()
	defer w.parking.Unlock()
	w.parking.ids[id] += change
	if w.parking.ids[id] == 0 {
		delete(w.parking.ids, id)
	}
}
