package beanstalkd

import (
	"context"
	"errors"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

// Job is a job that a Consumer has reserved. It must be deleted, released or buried within its time
// to run, which Touch restarts. Otherwise the server releases it; after an ErrDeadlineSoon, that
// may not happen until the Consumer sends another command. The methods may be called from any
// goroutine, and wait until the Consumer's connection is free.
//
// If the job is no longer reserved, a method returns a *LostError, which matches
// ErrReservationLost. fdengine.FateOf then reports NotSent if the connection was already gone. It
// reports MaybeExecuted if the connection failed during the command, so the job may have been
// deleted or may be delivered again.
//
// Commands for a job are sent only on the connection that reserved it. Once the same Consumer has
// reserved the job again, only the new Job acts on it. Only [Job.Delete] can succeed after the
// reservation has ended.
type Job struct {
	ID   uint64
	Body []byte // owned by the caller
	c    *Consumer
	held *reservation
}

// Lost returns a channel that is closed when the connection that reserved the job is gone, so that
// the server can give the job to another worker. The channel is not closed when the time to run
// expires, because only the server sees that.
func (j *Job) Lost() <-chan struct{} { return j.held.session.ctx.Done() }

// Delete removes the job. Because the work is done, it also succeeds after the time to run, Release
// or Bury, even if another worker has since released or buried the job. It returns
// ErrReservationLost if the job is gone, another worker holds it, this Consumer has reserved it
// again, or the connection is lost.
//
// To delete only a job that you still hold, call Touch first.
func (j *Job) Delete(ctx context.Context) error { return j.do(ctx, Delete(j.ID)) }

// Release returns the job to its tube with a new priority. The job becomes ready after delay,
// rounded up to whole seconds. Release returns ErrBuried if the server ran out of memory and buried
// the job instead.
func (j *Job) Release(ctx context.Context, priority uint32, delay time.Duration) error {
	n, err := seconds("the delay of a release", delay)
	cmd := newCmd("release", j.ID, uint64(priority), n)
	cmd.argErr = err
	return j.do(ctx, cmd)
}

// Bury buries the job with a new priority. The job stays buried until it is kicked.
func (j *Job) Bury(ctx context.Context, priority uint32) error {
	return j.do(ctx, newCmd("bury", j.ID, uint64(priority)))
}

// Touch restarts the job's time to run.
func (j *Job) Touch(ctx context.Context) error { return j.do(ctx, newCmd("touch", j.ID)) }

func (j *Job) do(ctx context.Context, cmd *Cmd) error {
	_, err := j.c.do(ctx, cmd, call{held: j.held})
	gone := j.held.session.ctx.Err() != nil && fdengine.FateOf(err) != carry.Answered
	if gone || errors.Is(err, ErrNotFound) || errors.Is(err, errSuperseded) {
		return &LostError{ID: j.ID, Cause: err}
	}
	return err
}
