package setadmin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

// Job is the JSON form of a job.
type Job struct {
	ID     string         `json:"id"`
	URLID  string         `json:"url_id"`
	Queue  string         `json:"queue"`
	State  redis.JobState `json:"state"`
	Task   string         `json:"task,omitempty"`
	Runs   int            `json:"runs"`
	Time   time.Time      `json:"time,omitzero"`
	Error  string         `json:"error,omitempty"`
	Worker string         `json:"worker,omitempty"`

	Headers map[string]string `json:"headers,omitempty"`
	// JSON strings cannot carry arbitrary bytes, so only the fields in base64 are exact.
	Payload       string `json:"payload,omitempty"`
	PayloadBase64 []byte `json:"payload_base64,omitempty"`
	Output        string `json:"output,omitempty"`
	OutputBase64  []byte `json:"output_base64,omitempty"`
}

// Brief describes a job without its headers, payload and output.
func Brief(queue string, j redis.JobInfo) Job {
	brief := Job{ID: j.ID, URLID: Escape(j.ID), Queue: queue, State: j.State, Task: j.Task(), Runs: j.Tries, Error: j.Error, Worker: j.Worker}
	if j.Time.Year() <= 9999 { // RFC 3339 has no later years
		brief.Time = j.Time
	}
	return brief
}

// Full describes a whole job.
func Full(queue string, j redis.JobInfo) Job {
	full := Brief(queue, j)
	full.Headers = j.Headers()
	full.PayloadBase64, full.OutputBase64 = j.Payload(), j.Result
	full.Payload, full.Output = string(full.PayloadBase64), string(j.Result)
	return full
}

var (
	// ErrNoJob means that no job has the id.
	ErrNoJob = errors.New("no such job; it may have finished, or be in another queue")
	// ErrAmbiguous means that jobs of several queues have the id.
	ErrAmbiguous = errors.New("several queues have a job with that id")
	// ErrState means that the action does not apply to a job in its present state.
	ErrState = errors.New("the job's state does not allow that")
)

// lookupsAtOnce is how many queues are asked for a job in one round trip.
const lookupsAtOnce = 500

// Find returns the one job with that id in the queues.
func Find(ctx context.Context, w redis.QueueWorker, queues []string, id string) (Job, error) {
	found := make([]*Job, len(queues))
	err := Each(ctx, len(queues), lookupsAtOnce, func(i int) error {
		j, ok, err := w.Queue(queues[i]).Job(ctx, id)
		if ok {
			found[i] = new(Full(queues[i], j))
		}
		return err
	})

	found = slices.DeleteFunc(found, func(j *Job) bool { return j == nil })
	switch {
	case err != nil:
		return Job{}, err
	case len(found) == 0:
		return Job{}, ErrNoJob
	case len(found) > 1:
		return Job{}, fmt.Errorf("%w, such as %q and %q: name the queue", ErrAmbiguous, found[0].Queue, found[1].Queue)
	}
	return *found[0], nil
}

// Submit adds one job, with a producer of its own. existed reports that the queue holds or remembers its id.
func Submit(ctx context.Context, w redis.QueueWorker, job enqueue.Job, remember time.Duration) (id string, existed bool, _ error) {
	p, err := enqueue.NewStream(w.Client, enqueue.StreamOptions{Set: w.Set, Remember: remember, Producer: redis.ProducerOptions{Lanes: 1}})
	if err != nil {
		return "", false, err
	}
	defer p.Shutdown(ctx) // it announces the queue; a routine check makes up for a failure

	id, err = p.Enqueue(ctx, job)
	if errors.Is(err, enqueue.ErrExists) {
		return job.ID, true, nil
	}
	return id, false, err
}

// JobChange is an action on one job.
type JobChange func(ctx context.Context, q redis.Queue, id string) error

// Retry requeues a dead job.
func Retry(ctx context.Context, q redis.Queue, id string) error {
	if n, err := q.Requeue(ctx, id); n > 0 || err != nil {
		return err
	}
	return whyUnchanged(ctx, q, id, "dead")
}

// DeleteDead removes a dead job.
func DeleteDead(ctx context.Context, q redis.Queue, id string) error {
	if n, err := q.DeleteDead(ctx, id); n > 0 || err != nil {
		return err
	}
	return whyUnchanged(ctx, q, id, "dead")
}

// Cancel removes a job that is unfinished or dead.
func Cancel(ctx context.Context, q redis.Queue, id string) error {
	if found, err := q.Cancel(ctx, id); found || err != nil {
		return err
	}
	if n, err := q.DeleteDead(ctx, id); n > 0 || err != nil {
		return err
	}
	return whyUnchanged(ctx, q, id, "unfinished or dead")
}

// RescheduleTo returns the action that changes a job's due time.
func RescheduleTo(due time.Time) JobChange {
	return func(ctx context.Context, q redis.Queue, id string) error {
		if found, err := q.Reschedule(ctx, id, due); found || err != nil {
			return err
		}
		return whyUnchanged(ctx, q, id, "waiting, scheduled or retrying")
	}
}

// RunNow makes a scheduled or retrying job due. One that is already due keeps its place.
func RunNow(ctx context.Context, q redis.Queue, id string) error {
	now := time.Now()
	if j, _, err := q.Job(ctx, id); j.State == redis.Waiting && !j.Time.After(now) || err != nil {
		return err
	}
	return RescheduleTo(now.Truncate(time.Millisecond))(ctx, q, id)
}

// whyUnchanged returns the error for an action that has not found its job in the states that it wants.
func whyUnchanged(ctx context.Context, q redis.Queue, id, want string) error {
	j, found, err := q.Job(ctx, id)
	switch {
	case err != nil:
		return err
	case !found:
		return ErrNoJob
	}
	return fmt.Errorf("%w: it is %s, want %s", ErrState, j.State, want)
}
