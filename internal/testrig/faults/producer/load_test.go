package producer

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// tag puts all queues into one slot, so that every fault in a cluster hits them all.
const tag = "{jobs}"

// call is the result of one call. Its job's text is "CALLER:INDEX", the call's position in
// queue.calls.
type call struct {
	id  string // stream entry id; empty for a list
	err error
}

// queue is one key and the callers that feed it.
type queue struct {
	name    string
	stream  bool
	control bool   // fed with plain RPUSH
	padding string // appended to each job, because only batches of 1 KiB or more are pushed in a transaction (the fast form)
	options redis.ProducerOptions

	callers   int           // 1 if the calls are asynchronous
	pause     time.Duration // delay between the calls or bursts of one caller
	burst     int           // of asynchronous calls; default asyncBurst
	deadlines bool          // caller 0 has short deadlines

	add      func(ctx context.Context, job string) (id string, err error)
	addAsync func(job string, done func(id string, err error)) error // nil: the callers block
	shutdown func(context.Context) (fdengine.Report, error)
	stats    func() redis.ProducerStats

	acked   atomic.Int64
	largest atomic.Int64 // the most calls that a script has seen in one request
	calls   [][]*call    // by caller
}

func (q *queue) key() string { return tag + q.name }

func (q *queue) async() bool { return q.addAsync != nil }

// newQueues returns the queues of the test load. Each way of pushing (to a list in a transaction,
// to a list from a script, to a stream, and by a ScriptProducer) gets one queue with blocking calls
// and one with asynchronous calls. They are followed by queues with GrowBatches, a list of large jobs, many low-traffic lists,
// and a control queue that uses plain RPUSH to show what the faults do without a producer.
func newQueues(t *testing.T, c *redis.Client, replicas int, grow bool) (queues []*queue) {
	for _, async := range []bool{false, true} {
		for _, form := range []string{"fast", "script", "stream", "eval"} {
			q := &queue{name: form, stream: form == "stream", callers: blockingCallers, pause: pause, deadlines: !async}
			q.options = redis.ProducerOptions{Replicas: replicas, ScriptOnly: form == "script", GrowBatches: grow, Timeout: 2 * time.Minute}
			if form == "fast" {
				q.padding = strings.Repeat(" ", 150)
			}
			if async {
				q.name += "-async"
				q.callers = 1
				q.options.Left = form == "fast"
				if form != "script" {
					q.options.Lanes = 1
				}
			}
			q.options.Key = q.key()
			q.use(t, c, form)
			if !async {
				q.addAsync = nil
			}
			queues = append(queues, q)
		}
	}
	queues = append(queues, newGrowingQueues(t, c, replicas)...)
	bulky := &queue{name: "bulky", padding: bulkyPadding, callers: 1, pause: bulkyPause}
	bulky.options = redis.ProducerOptions{Key: bulky.key(), Replicas: replicas, Timeout: 2 * time.Minute}
	bulky.useList(t, c)
	queues = append(queues, bulky)
	for i := range quietQueues {
		o := redis.ProducerOptions{Replicas: replicas, Timeout: 2 * time.Minute}
		o.LocalFsync = replicas == 0 && !grow && testserver.RedisVersion().AtLeast(7, 2) // the distant server has no AOF
		queues = append(queues, newBlockingList(t, c, fmt.Sprint("quiet-", i), o, 1, quietPause))
	}
	control := &queue{name: "control", control: true, callers: blockingCallers, pause: pause}
	control.add = func(ctx context.Context, job string) (string, error) {
		_, err := c.RPush(ctx, control.key(), job)
		return "", err
	}
	return append(queues, control)
}

// newGrowingQueues returns queues whose bursts travel in parts: one lane of each form, and a stream with the
// default lanes.
func newGrowingQueues(t *testing.T, c *redis.Client, replicas int) (queues []*queue) {
	for i, form := range []string{"fast", "script", "eval", "stream", "stream"} {
		q := &queue{name: fmt.Sprint(form, "-growing-", i), stream: form == "stream", callers: 1, pause: growingPause, burst: 3 * partJobs}
		q.options = redis.ProducerOptions{
			Key: q.key(), Replicas: replicas, ScriptOnly: form == "script", GrowBatches: true, QueueBytes: 256 << 10, Timeout: 2 * time.Minute,
		}
		if form == "fast" {
			q.padding = strings.Repeat(" ", 30)
		}
		if i < 4 {
			q.options.Lanes = 1
		}
		q.use(t, c, form)
		queues = append(queues, q)
	}
	return queues
}

func (q *queue) use(t *testing.T, c *redis.Client, form string) {
	switch form {
	case "stream":
		q.useStream(t, c)
	case "eval":
		q.useScript(t, c)
	default:
		q.useList(t, c)
	}
}

// newBlockingList returns a list whose callers block without a deadline.
func newBlockingList(t *testing.T, c *redis.Client, name string, o redis.ProducerOptions, callers int, pause time.Duration) *queue {
	q := &queue{name: name, options: o, callers: callers, pause: pause}
	q.options.Key = q.key()
	q.useList(t, c)
	q.addAsync = nil
	return q
}

func (q *queue) useList(t *testing.T, c *redis.Client) {
	p, err := redis.NewListProducer(c, q.options)
	require.NoError(t, err)
	q.shutdown, q.stats = p.Shutdown, p.Stats
	q.add = func(ctx context.Context, job string) (string, error) { return "", p.Push(ctx, job) }
	q.addAsync = func(job string, done func(string, error)) error {
		return p.PushAsync(context.Background(), job, func(err error) { done("", err) })
	}
}

func (q *queue) useStream(t *testing.T, c *redis.Client) {
	p, err := redis.NewStreamProducer(c, q.options)
	require.NoError(t, err)
	q.shutdown, q.stats = p.Shutdown, p.Stats
	q.add = func(ctx context.Context, job string) (string, error) { return p.Add(ctx, "job", job) }
	q.addAsync = func(job string, done func(string, error)) error {
		return p.AddAsync(context.Background(), done, "job", job)
	}
}

// useScript feeds a list through a script that returns its job, so that a call fails if it gets the
// result of another.
func (q *queue) useScript(t *testing.T, c *redis.Client) {
	p, err := redis.NewScriptProducer(c, redis.NewScript(
		"redis.call('RPUSH', KEYS[1], ARGV[1]) BATCH.size = (BATCH.size or 0) + 1 return ARGV[1] .. ' ' .. BATCH.size"), q.options)
	require.NoError(t, err)
	q.shutdown, q.stats = p.Shutdown, p.Stats
	keys := []string{q.key()}
	check := func(job string, r redis.Reply, err error) (string, error) {
		text, _ := r.Text()
		got, sizeText, _ := strings.Cut(text, " ")
		if size, _ := strconv.ParseInt(sizeText, 10, 64); size > q.largest.Load() {
			q.largest.Store(size)
		}
		if err == nil && got != job {
			err = fmt.Errorf("job %s got the result %q", job, got)
		}
		return "", err
	}
	q.add = func(ctx context.Context, job string) (string, error) {
		r, err := p.Run(ctx, keys, job)
		return check(job, r, err)
	}
	q.addAsync = func(job string, done func(string, error)) error {
		return p.RunAsync(context.Background(), func(r redis.Reply, err error) { done(check(job, r, err)) }, keys, job)
	}
}

// The number and pace of the callers. The load is high enough to keep batches in flight, and low
// enough that the queues stay small and can be migrated.
const (
	blockingCallers = 24
	asyncBurst      = 20
	pause           = 5 * time.Millisecond

	quietQueues = 40 // low-traffic queues with one caller each; their confirmations share a connection
	quietPause  = 50 * time.Millisecond

	bulkyPause = 200 * time.Millisecond

	partJobs     = 50 // the size of a part, which TestMain forces
	growingPause = 60 * time.Millisecond
)

// bulkyPadding makes 16 jobs exceed 64 KiB, so that a server that blocks has read only part of a command.
var bulkyPadding = strings.Repeat(" ", 4500)

// feed starts the callers, which run until stop is canceled.
func (q *queue) feed(stop context.Context, callers *sync.WaitGroup, rnd *rand.Rand) {
	q.calls = make([][]*call, q.callers)
	for i := range q.calls {
		callers.Go(func() {
			for ; stop.Err() == nil; time.Sleep(q.pause) {
				if q.async() {
					q.callAsync()
					continue
				}
				timeout := time.Hour
				if q.impatient(i) { // a short timeout, which may expire before or after the job's batch is sealed for sending
					timeout = time.Duration(rnd.Int64N(int64(pause)))
				}
				ctx, cancel := context.WithTimeout(context.Background(), timeout)
				job, done := q.begin(i)
				done(q.add(ctx, job))
				cancel()
			}
		})
	}
}

func (q *queue) impatient(caller int) bool { return caller == 0 && q.deadlines }

func (q *queue) callAsync() {
	for range cmp.Or(q.burst, asyncBurst) {
		job, done := q.begin(0)
		if err := q.addAsync(job, done); err != nil {
			done("", err)
		}
	}
}

// begin returns the next job of a caller, and the function that records its result.
func (q *queue) begin(caller int) (job string, done func(id string, err error)) {
	c := &call{err: errNoResult}
	job = fmt.Sprintf("%d:%d%s", caller, len(q.calls[caller]), q.padding)
	q.calls[caller] = append(q.calls[caller], c)
	return job, func(id string, err error) {
		if c.err != errNoResult {
			panic("two results for job " + job)
		}
		c.id, c.err = id, err
		if err == nil {
			q.acked.Add(1)
		}
	}
}
