package beanstalkd

import (
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

// Job is a job that a Consumer has reserved. It must be deleted, released or buried within its time to
// run, which Touch starts anew; else the server takes it back, after an ErrDeadlineSoon sometimes not
// before the Consumer sends another command. Its methods may be called from any goroutine; they wait for
// their turn on the Consumer's connection.
//
// A method returns a *LostError, which matches ErrReservationLost, when the job is not reserved any
// more. Its fate, by fdengine.FateOf, says what became of the command: NotSent when the connection was
// gone before; MaybeExecuted when it died meanwhile, so that the job may have been deleted, or may come
// again. No command for a job ever goes out on another connection than that which reserved it.
// Once the same Consumer has reserved the job again, only the new Job acts on it. Only [Job.Delete]
// can succeed after the reservation has ended.
type Job struct {
	ID   uint64
	Body []byte // the caller's
	c    *Consumer
	held *reservation
}

// Lost is closed when the connection that reserved the job is gone: the server gives it to somebody
// else. It is not closed when the time to run is over, which only the server sees.
func (j *Job) Lost() <-chan struct{} { return j.held.session.ctx.Done() }

// Delete removes the job. Because the work is done, it also succeeds after the time to run, Release
// or Bury, even if another worker has since released or buried the job. It returns
// ErrReservationLost if the job is gone, another worker holds it, this Consumer has reserved it
// again, or the connection is lost.
func (j *Job) Delete(ctx context.Context) error { return j.do(ctx, Delete(j.ID)) }

// Release gives the job back with a new priority, to be reserved again after delay, in whole seconds,
// rounded up. ErrBuried when the server had no memory for that and buried it.
func (j *Job) Release(ctx context.Context, priority uint32, delay time.Duration) error {
	n, err := seconds("the delay of a release", delay)
	cmd := newCmd("release", j.ID, uint64(priority), n)
	cmd.bad = err
	return j.do(ctx, cmd)
}

// Bury puts the job aside with a new priority, until it is kicked.
func (j *Job) Bury(ctx context.Context, priority uint32) error {
	return j.do(ctx, newCmd("bury", j.ID, uint64(priority)))
}

// Touch starts the job's time to run anew.
func (j *Job) Touch(ctx context.Context) error { return j.do(ctx, newCmd("touch", j.ID)) }

func (j *Job) do(ctx context.Context, cmd *Cmd) error {
	_, err := j.c.do(ctx, cmd, call{held: j.held})
	gone := j.held.session.ctx.Err() != nil && fdengine.FateOf(err) != carry.Answered
	if gone || errors.Is(err, ErrNotFound) || errors.Is(err, errSuperseded) {
		return &LostError{ID: j.ID, Cause: err}
	}
	return err
}
