package setadmin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/redis"
)

// Count is a queue's status at one time, or the error in its place.
type Count struct {
	redis.QueueStatus
	Err error
	At  time.Time // just before the count
}

// failFast keeps the queues on a shard that is down from holding up the others.
func failFast(ctx context.Context) context.Context {
	return context.WithValue(ctx, queueset.FailFast{}, true)
}

// CountOne counts the jobs of a queue.
func CountOne(ctx context.Context, w redis.QueueWorker, queue string) Count {
	c := Count{At: time.Now()}
	c.Queue = queue
	c.StreamStatus, c.Err = w.Queue(queue).Status(failFast(ctx))
	return c
}

// CountAll counts the jobs of all queues, sorted by name. It fails only if it cannot list the queues.
func CountAll(ctx context.Context, w redis.QueueWorker) (counts []Count, _ error) {
	at := time.Now()
	for status, err := range w.Statuses(failFast(ctx)) {
		if status.Queue == "" {
			return nil, err
		}
		counts = append(counts, Count{status, err, at})
	}
	return counts, nil
}

// Uncounted returns an error if some queues could not be counted.
func Uncounted(counts []Count) error {
	failed := slices.DeleteFunc(slices.Clone(counts), func(c Count) bool { return c.Err == nil })
	if len(failed) == 0 {
		return nil
	}
	return fmt.Errorf("%d of %d queues could not be read, such as %q: %w", len(failed), len(counts), failed[0].Queue, failed[0].Err)
}

// Counts returns the numbers of the queue's jobs.
func (c Count) Counts() Counts {
	return Counts{c.Waiting(), c.Scheduled, c.Running, c.Retrying, c.Dead}
}

// MayHave reports whether the queue had jobs in that state. It is true for done jobs, which are not counted.
func (c Count) MayHave(state redis.JobState) bool {
	return c.Err == nil && (state == redis.Done || c.Counts().In(state) > 0)
}

// Queue is the JSON form of a queue.
type Queue struct {
	Name    string `json:"name"`
	URLName string `json:"url_name"`
	Paused  bool   `json:"paused"`
	Counts
	Oldest time.Time `json:"oldest,omitzero"` // since when the longest waiting job has waited
	Limits Limits    `json:"limits"`
	Error  string    `json:"error,omitempty"` // why the queue was not counted
}

// Describe returns the queue's JSON form.
func (c Count) Describe(setDefault redis.Limits) Queue {
	q := Queue{Name: c.Queue, URLName: Escape(c.Queue), Paused: c.Paused, Counts: c.Counts(), Limits: limitsInForce(c.Limits, setDefault)}
	if c.Wait > 0 {
		q.Oldest = c.At.Add(-c.Wait).Truncate(time.Millisecond)
	}
	if c.Err != nil {
		q.Error = c.Err.Error()
	}
	return q
}

// Counts are the numbers of jobs in each state that is counted.
type Counts struct {
	Waiting   int64 `json:"waiting"`
	Scheduled int64 `json:"scheduled"`
	Running   int64 `json:"running"`
	Retrying  int64 `json:"retrying"`
	Dead      int64 `json:"dead"`
}

// Add adds other to c.
func (c *Counts) Add(other Counts) {
	c.Waiting += other.Waiting
	c.Scheduled += other.Scheduled
	c.Running += other.Running
	c.Retrying += other.Retrying
	c.Dead += other.Dead
}

// In returns the number of jobs in those states. Done jobs count as none.
func (c Counts) In(states ...redis.JobState) (n int64) {
	for _, state := range states {
		switch state {
		case redis.Waiting:
			n += c.Waiting
		case redis.Scheduled:
			n += c.Scheduled
		case redis.Running:
			n += c.Running
		case redis.Retrying:
			n += c.Retrying
		case redis.Dead:
			n += c.Dead
		}
	}
	return n
}

// Order gives the value by which a queue is sorted.
type Order func(Count) int64

// Orders has the orders that a user can choose. It is read-only.
var Orders = map[string]Order{
	"name":     func(Count) int64 { return 0 },
	"backlog":  func(c Count) int64 { return c.Waiting() + c.Running + c.Retrying },
	"failures": func(c Count) int64 { return c.Retrying + c.Dead },
	"wait": func(c Count) int64 { // by its start, so that counts of different ages compare
		if c.Wait <= 0 {
			return math.MinInt64
		}
		return -c.At.Add(-c.Wait).UnixMilli()
	},
}

// Sort puts the largest values first, and sorts equal ones by name.
func (o Order) Sort(queues []Count) {
	slices.SortFunc(queues, func(a, b Count) int {
		if order := cmp.Compare(o(b), o(a)); order != 0 {
			return order
		}
		return strings.Compare(a.Queue, b.Queue)
	})
}
