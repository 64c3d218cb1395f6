package worker

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// renewRetry is the longest pause after a failed renewal.
const renewRetry = 500 * time.Millisecond

// renewal keeps a running job reserved. A short job needs no goroutine for it.
type renewal struct {
	timer   *time.Timer
	cancel  context.CancelFunc
	running sync.WaitGroup
	lost    bool // valid after running.Wait
}

// start renews the job at each third of the TTR, and calls onLost if its reservation is lost.
func (r *renewal) start(w *Worker, job Job, onLost context.CancelCauseFunc) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(w.handling))
	r.cancel = cancel
	r.running.Add(1)
	r.timer = time.AfterFunc(w.TTR/3, func() {
		defer r.running.Done()
		if err := w.renew(ctx, job); err != nil {
			r.lost = true
			onLost(err)
		}
	})
}

// stop ends the renewals, and reports whether one has found the reservation lost.
func (r *renewal) stop() (lost bool) {
	r.cancel()
	neverRan := r.timer.Stop()
	if !neverRan {
		r.running.Wait()
	}
	return r.lost
}

// renew touches the job until ctx is done. It returns an error only for a lost reservation.
func (w *Worker) renew(ctx context.Context, job Job) error {
	failing := false
	for ctx.Err() == nil {
		began := time.Now()
		err := job.Touch(ctx)
		switch {
		case err == nil:
			sleep(ctx, w.TTR/3-time.Since(began))
		case w.queue.Classify(err) == Lost:
			return err
		case ctx.Err() == nil:
			if !failing {
				w.queue.Log(slog.LevelWarn, "cannot renew a running job", "id", job.ID(), "reason", err)
			}
			sleep(ctx, min(w.TTR/3, renewRetry))
		}
		failing = err != nil
	}
	return nil
}
