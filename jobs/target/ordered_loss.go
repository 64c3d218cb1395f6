package target

import (
	"context"
	"errors"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/submit"
	"github.com/fdengine/fullduplex/redis"
)

// errAfterLoss is the error of jobs that are not sent because the server has lost earlier ones. Its
// class, ErrClosed, stops the run.
var errAfterLoss = &fdengine.CallError{
	Fate: carry.NotSent, Class: fdengine.ErrClosed, Cause: errors.New("the server has lost jobs that it had acknowledged"),
}

// laneEnding is the outcome of the producer's last batch. Any value other than laneSettled stops
// the producer.
type laneEnding uint8

const (
	laneSettled     laneEnding = iota // every job that the batch appended was acknowledged
	laneInDoubt                       // some of the appended jobs may have been acknowledged
	laneUnconfirmed                   // none of the appended jobs was acknowledged
)

// record stores the outcome of a job, so that a loss detected later can be mapped to input lines.
func (q *ordered) record(t *submit.Ticket, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case err == nil:
		q.mu.acked.add(t.Line, t.Traits.Once)
	case t.Traits.Once:
	case errors.Is(err, redis.ErrUnconfirmed):
		q.mu.ending = laneUnconfirmed
	case fdengine.FateOf(err) == carry.MaybeExecuted:
		q.mu.ending = max(q.mu.ending, laneInDoubt)
	}
}

// lostIDs records that the server has lost the given number of most recently acknowledged jobs with
// ids. Call it before settling the batch that revealed the loss.
func (q *ordered) lostIDs(jobs int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.idLoss = &submit.LossError{Target: q.t.name, Lines: q.mu.acked.doubtful(true, jobs, 0)}
}

// hasLoss reports whether the producer or the idSender has detected lost jobs.
func (q *ordered) hasLoss() bool {
	if q.producer.Stats().Losses > 0 {
		return true
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.idLoss != nil
}

// lossError returns the *submit.LossError of a proven loss, or nil. Call it after q.wait has
// returned.
func (q *ordered) lossError() error {
	loss, byLane := errors.AsType[*redis.LossError](q.producer.Check(context.Background())) // a stopped producer does no I/O here
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.idLoss != nil {
		return q.mu.idLoss
	}
	if !byLane {
		return nil
	}
	lost, since := int64(loss.Jobs), int64(loss.Since)
	switch q.mu.ending {
	case laneSettled:
	case laneInDoubt:
		lost, since = lost+since, 0
	case laneUnconfirmed:
		since = 0
	}
	return &submit.LossError{Target: q.t.name, Lines: q.mu.acked.doubtful(false, lost, since)}
}

// warning returns the text for Part.Warning if a Redis key that is used to detect lost jobs
// vanished but no loss was proven. Otherwise it returns "".
func (q *ordered) warning() string {
	if q.hasLoss() || q.producer.Stats().LanesLost == 0 && !q.ids.counter.vanished.Load() {
		return ""
	}
	return "a key that tracks this run's batches vanished in an eviction, a flush or a failover, " +
		"so acknowledged jobs may be missing; --verify checks that"
}
