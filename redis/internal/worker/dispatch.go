package worker

import (
	"context"
	"math"
	"runtime"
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
	defer close(w.next)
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
		t := &try{worker: w, job: job}
		isLast := job.Deliveries() == w.Tries && w.Tries > 1
		if isLast {
			t.stored = make(chan struct{})
		}
		w.start(t)
		if isLast {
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

// start runs t in the slot that the caller has occupied.
func (w *Worker) start(t *try) {
	w.running.Add(1)
	select {
	case w.next <- t:
	default:
		go w.serve(t)
	}
}

// serve runs first, and then further tries until the worker stops. A new goroutine for each would
// spend a tenth of an instant job's CPU time on growing its stack.
func (w *Worker) serve(first *try) {
	first.run()
	for t := range w.next {
		t.run()
	}
}

// Idle returns the number of jobs that could start now. Only Queue.Reserve may call it.
func (w *Worker) Idle() int {
	// The replies to outcomes arrive together, and the first has woken the caller. Letting the others
	// free their slots saves a third of the reads for instant jobs.
	for before := math.MaxInt; 1 < len(w.slots) && len(w.slots) < before; {
		before = len(w.slots)
		runtime.Gosched()
	}
	return w.Parallel - len(w.slots) + 1 // that Reserve occupies a slot
}
