package redis

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/stream"
	"github.com/fdengine/fullduplex/redis/internal/worker"
)

// workerQueue implements worker.Queue with a StreamConsumer.
type workerQueue struct {
	options  StreamWorker
	consumer *StreamConsumer
}

func (q *workerQueue) Reserve(ctx context.Context) (worker.Job, error) {
	job, err := q.consumer.Reserve(ctx)
	if err != nil {
		if ctx.Err() == nil {
			q.consumer.logOutage(err)
		}
		return nil, err
	}
	return &workerJob{options: &q.options, job: job}, nil
}

func (q *workerQueue) Close() error { return q.consumer.Close() }

// leaveWait is short, because a name that stays in the group is harmless.
const leaveWait = 250 * time.Millisecond

// leave removes the closed consumer from its group, unless jobs are pending for it. The consumer
// does so itself, except if its last job is completed during Close.
func (q *workerQueue) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveWait)
	defer cancel()
	q.consumer.state.Leave(ctx)
}

func (q *workerQueue) Log(level slog.Level, msg string, args ...any) {
	q.consumer.log(level, msg, args...)
}

func (q *workerQueue) Classify(err error) worker.Failure {
	switch {
	case errors.Is(err, errNoRoom):
		return worker.NoRoom
	case errors.Is(err, stream.ErrTrimmed):
		return worker.Trimmed
	case errors.Is(err, ErrReservationLost):
		return worker.Lost
	case errors.Is(err, fdengine.ErrClosed), errors.Is(err, fdengine.ErrBroken), pool.IsPermanent(err):
		return worker.Permanent
	case fdengine.FateOf(err) != carry.Answered, transient(err), slices.Contains(refusalCodes, codeOf(err)):
		return worker.Temporary
	case errors.Is(err, fdengine.ErrTimeout), errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return worker.Temporary // an interrupted read counts as answered
	case errors.Is(err, fdengine.ErrTooLarge):
		return worker.Temporary // an entry above MaxReply stays pending, and the next Reserve skips it
	}
	return worker.Permanent
}

// workerJob implements worker.Job.
type workerJob struct {
	options *StreamWorker
	job     *Job

	letterCuts int // attempts to store the dead letter that lost their connection
}

func (j *workerJob) ID() string                      { return j.job.ID }
func (j *workerJob) Deliveries() int                 { return j.job.Deliveries }
func (j *workerJob) Touch(ctx context.Context) error { return j.job.Touch(ctx) }

// Handle passes a copy of the job, because the handler may change it, even after it was abandoned.
func (j *workerJob) Handle(ctx context.Context) error {
	own := *j.job
	own.Fields = maps.Clone(own.Fields)
	return j.options.Handle(ctx, &own)
}

func (j *workerJob) Complete(ctx context.Context) error {
	if j.options.Delete {
		return j.job.Delete(ctx)
	}
	return j.job.Ack(ctx)
}

func (j *workerJob) ReleaseAfter(ctx context.Context, delay time.Duration) error {
	return j.job.ReleaseAfter(ctx, delay)
}

func (j *workerJob) HandBack(ctx context.Context) error {
	return j.job.release(func() error { return lostUnless(j.job.reservation.HandBack(ctx)) })
}
