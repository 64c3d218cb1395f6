package target

import (
	"context"
	"errors"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/submit"
	"github.com/fdengine/fullduplex/redis"
)

// errAfterLoss fails the jobs that follow a proven loss. Its class ends the run.
var errAfterLoss = &fdengine.CallError{
	Fate: carry.NotSent, Class: fdengine.ErrClosed, Cause: errors.New("the server has lost jobs that it had acknowledged"),
}

// laneEnding is how the producer's last batch ended. Any but laneSettled stops the producer.
type laneEnding uint8

const (
	laneSettled     laneEnding = iota // the jobs that it appended were acknowledged
	laneInDoubt                       // some of them may have been
	laneUnconfirmed                   // none was
)

// record notes the outcome of a job, to find the lines of a later loss.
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

// lostIDs records the loss of the last jobs with ids. Call it before the proving batch is settled.
func (q *ordered) lostIDs(jobs int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.idLoss = &submit.LossError{Target: q.t.name, Lines: q.mu.acked.doubtful(true, jobs, 0)}
}

// hasLoss reports whether either sender has proved a loss.
func (q *ordered) hasLoss() bool {
	if q.producer.Stats().Losses > 0 {
		return true
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.idLoss != nil
}

// lossError returns the *submit.LossError of a proven loss, or nil. Call it after wait.
func (q *ordered) lossError() error {
	loss, byLane := errors.AsType[*redis.LossError](q.producer.Check(context.Background())) // no I/O once stopped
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

// warning returns Part.Warning.
func (q *ordered) warning() string {
	if q.hasLoss() || q.producer.Stats().LanesLost == 0 && !q.ids.counter.vanished.Load() {
		return ""
	}
	return "a key that tracks this run's batches vanished in an eviction, a flush or a failover, " +
		"so acknowledged jobs may be missing; --verify checks that"
}
