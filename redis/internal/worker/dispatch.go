package worker

import (
	"context"
	"time"
)

// reservePause follows a failed Reserve.
const reservePause = time.Second

// dispatch starts a job whenever a slot is idle, until the worker stops.
func (w *Worker) dispatch() {
	// A process that has just started may be in a crash loop. No job then starts beside a last try,
	// so that the job that causes the crashes does not use up the last try of the others.
	startup, cancel := context.WithTimeout(w.reserving, 2*min(w.TTR, time.Minute))
	defer cancel()
	for {
		select {
		case w.slots <- struct{}{}:
		case <-w.reserving.Done():
			return
		}
		job := w.reserve()
		if job == nil {
			return
		}
		t := w.start(job)
		if job.Deliveries() == w.Tries && w.Tries > 1 {
			select {
			case <-t.stored:
			case <-startup.Done():
			}
		}
	}
}

// reserve waits for a job through any outage. It returns nil if the worker stops.
func (w *Worker) reserve() Job {
	for w.reserving.Err() == nil {
		job, err := w.queue.Reserve(w.reserving)
		switch {
		case err == nil:
			return job
		case w.reserving.Err() != nil:
		case w.queue.Classify(err) == Permanent:
			w.fail(err)
		default:
			sleep(w.reserving, reservePause)
		}
	}
	return nil
}

// start runs a job in the slot that the caller has occupied.
func (w *Worker) start(job Job) *try {
	t := &try{worker: w, job: job, stored: make(chan struct{})}
	w.running.Add(1)
	go t.run()
	return t
}

// Idle returns the number of jobs that could start now. Only Queue.Reserve may call it.
func (w *Worker) Idle() int {
	return w.Parallel - len(w.slots) + 1 // that Reserve occupies a slot
}
