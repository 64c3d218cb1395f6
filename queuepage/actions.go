package queuepage

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/setadmin"
	"github.com/fdengine/fullduplex/redis"
)

// onQueue makes a route of an action on the queue that the call names.
func onQueue(action route) route {
	return func(c *call, ctx context.Context) (any, error) {
		if err := checkQueue(c.queue()); err != nil {
			return nil, err
		}

		ctx, cancel := context.WithTimeout(ctx, serverTimeout)
		defer cancel()
		defer c.changed(ctx, c.queue())
		return action(c, ctx)
	}
}

func steer(change func(redis.Queue, context.Context) error) route {
	return func(c *call, ctx context.Context) (any, error) { return nil, change(c.worker.Queue(c.queue()), ctx) }
}

func onJob(change setadmin.JobChange) route {
	return func(c *call, ctx context.Context) (any, error) {
		return nil, change(ctx, c.worker.Queue(c.queue()), c.query.Get("id"))
	}
}

func (c *call) setLimits(ctx context.Context) (any, error) {
	change, err := decode[setadmin.LimitsChange](c.request)
	if err != nil {
		return nil, err
	}
	return setadmin.ChangeLimits(ctx, c.worker, c.queue(), change)
}

type schedule struct {
	Due time.Time `json:"due"`
}

func (c *call) reschedule(ctx context.Context) (any, error) {
	body, err := decode[schedule](c.request)
	if err != nil || body.Due.IsZero() {
		return nil, cmp.Or(err, bad("want a due time"))
	}
	return onJob(setadmin.RescheduleTo(body.Due))(c, ctx)
}

// submission is the form that submits a job.
type submission struct {
	ID       string `json:"url_id"`
	RandomID bool   `json:"random_id"`
	Queue    string `json:"url_queue"`
	Task     string `json:"task"`
	Payload  []byte `json:"payload_base64"`
	Tries    int    `json:"tries"`
	Timeout  int64  `json:"timeout_ms"`
}

// rememberRandomID is how long a form that is sent again makes no second job, even if the first has finished.
const rememberRandomID = time.Hour

func (c *call) submit(ctx context.Context) (any, error) {
	form, badBody := decode[submission](c.request)
	id, badID := url.PathUnescape(form.ID)
	queue, badQueue := url.PathUnescape(form.Queue)
	if err := cmp.Or(badBody, badID, badQueue, checkQueue(queue)); err != nil {
		return nil, badRequest{err}
	}
	if form.Timeout < 0 || form.Timeout > math.MaxInt64/int64(time.Millisecond) {
		return nil, bad("the timeout is out of range")
	}
	var remember time.Duration
	if form.RandomID {
		remember = rememberRandomID
	}

	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	defer c.changed(ctx, queue)
	job := enqueue.Job{
		ID: id, Queue: queue, Task: form.Task, Payload: form.Payload, Tries: form.Tries, Timeout: time.Duration(form.Timeout) * time.Millisecond,
	}
	id, existed, err := setadmin.Submit(ctx, c.worker, job, remember)
	if !existed {
		c.status = http.StatusCreated
	}
	return map[string]string{"id": id}, err
}

// inBulk makes a route of an action on the jobs of one queue, or of all that had such jobs at their last count.
// The page has them counted for its question.
func inBulk(change setadmin.BulkChange) route {
	return func(c *call, ctx context.Context) (any, error) {
		state := redis.JobState(c.query.Get("state"))
		bulk := setadmin.Bulk{Change: change, States: []redis.JobState{state}, Queues: []string{c.queue()}}
		all := c.query.Get("all") == "true"
		if all == (c.queue() != "") {
			return nil, bad("want either queue=NAME or all=true")
		}
		if !slices.Contains(setadmin.States, state) {
			return nil, unknownState(string(state))
		}
		if all {
			if err := c.countAll(ctx, false); err != nil {
				return nil, err
			}
			bulk.Queues = c.queuesWith(bulk.States)
		}

		n, err := bulk.Run(ctx, c.worker)
		c.changed(ctx, bulk.Queues...)
		if all && err == nil {
			counts, _ := c.snapshot()
			err = setadmin.Uncounted(counts)
		}
		if err != nil && n > 0 {
			err = fmt.Errorf("changed %d jobs, but not all: %w", n, err)
		}
		return map[string]int64{"count": n}, err
	}
}
