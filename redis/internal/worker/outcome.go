package worker

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"
)

const (
	// storeWait is the time that a stopping worker allows an outcome, from the stop or the end of the
	// handler, whichever is later.
	storeWait = 5 * time.Second
	// storePause follows a failed attempt to store an outcome. It is short, because after a long
	// outage the outcome races with the job's redelivery.
	storePause = 100 * time.Millisecond
)

// store decides what becomes of a job, and tells the server.
func (w *Worker) store(job Job, r result) {
	ctx := w.storing
	if w.reserving.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), storeWait)
		defer cancel()
	}
	var err error
	switch {
	case r.succeeded:
		err = w.repeat(ctx, job, job.Complete)
	case r.lost:
		w.logLost(job, r)
	case r.stopped && !r.final:
		<-w.dispatched
		err = w.repeat(ctx, job, job.HandBack)
	case r.final || job.Deliveries() >= w.Tries:
		err = w.giveUp(ctx, job, r.reason)
	default:
		delay := retryDelay(job.Deliveries(), w.TTR)
		w.queue.Log(slog.LevelWarn, "a job failed", "id", job.ID(), "try", job.Deliveries(), "delay", delay, "reason", r.reason)
		err = w.repeat(ctx, job, func(ctx context.Context) error { return job.ReleaseAfter(ctx, delay) })
	}
	if err != nil && w.queue.Classify(err) == Trimmed {
		err = w.giveUp(ctx, job, "trimmed from the stream before a retry: "+r.reason)
	}
	if err == nil {
		return
	}
	failure := w.queue.Classify(err)
	if failure == Lost {
		w.logLost(job, r)
		return
	}
	w.queue.Log(slog.LevelError, "the outcome of a job was not stored", "id", job.ID(), "reason", err)
	if failure == Permanent {
		w.fail(fmt.Errorf("redis: storing the outcome of job %s: %w", job.ID(), err))
	}
}

func (w *Worker) logLost(job Job, r result) {
	w.queue.Log(slog.LevelWarn, "a job has lost its reservation", "id", job.ID(), "reason", r.reason)
}

func (w *Worker) giveUp(ctx context.Context, job Job, reason string) error {
	w.queue.Log(slog.LevelError, "giving up on a job", "id", job.ID(), "reason", reason)
	return w.repeat(ctx, job, func(ctx context.Context) error { return job.DeadLetter(ctx, reason) })
}

// repeat calls step until ctx is done, for as long as it fails temporarily.
func (w *Worker) repeat(ctx context.Context, job Job, step func(context.Context) error) error {
	for first := true; ; first = false {
		err := step(ctx)
		if err == nil || w.queue.Classify(err) != Temporary || !sleep(ctx, storePause) {
			return err
		}
		if first {
			w.queue.Log(slog.LevelWarn, "cannot store the outcome of a job yet", "id", job.ID(), "reason", err)
		}
	}
}

// retryDelay returns the pause after a failed delivery. It doubles from a second up to ttr. Up to
// half of it is dropped at random, so that jobs that failed together do not return together.
func retryDelay(deliveries int, ttr time.Duration) time.Duration {
	const maxDoublings = 33 // more would overflow
	delay := min(time.Second<<min(max(deliveries-1, 0), maxDoublings), ttr)
	return delay - rand.N(delay/2)
}
