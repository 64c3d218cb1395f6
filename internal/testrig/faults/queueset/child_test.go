package queueset

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
)

var childFlag = flag.String("child", "", "run this child, given as JSON, instead of the tests")

const (
	setName = "hooks"
	// steadyQueues get jobs all the time. Each of the other queues gets one job, so nothing else brings it back.
	steadyQueues = 12
	newQueues    = 60 // of each producer, at most
	ready        = "handling signals"
)

func steadyQueue(i int) string { return fmt.Sprint("tenant", i) }

// route is how clients reach a deployment.
type route struct {
	Addrs      []string
	MasterName string
	Cluster    bool
	Replicas   int
}

func (r route) connect(o redis.Options) (*redis.Client, error) {
	o.Addrs, o.MasterName = r.Addrs, r.MasterName
	if r.Cluster {
		return redis.NewCluster(o)
	}
	return redis.New(o)
}

// child is a producer or a worker process. Its standard output is the ledger.
type child struct {
	Route    route
	Producer bool
	Number   uint64 // unique in its run
}

func TestMain(m *testing.M) {
	flag.Parse()
	if *childFlag == "" {
		goleak.VerifyTestMain(m)
	} else if err := errors.Join(runChild(), goleak.Find()); err != nil {
		slog.Error("the child failed", "error", err)
		os.Exit(1)
	}
}

func runChild() error {
	var me child
	if err := json.Unmarshal([]byte(*childFlag), &me); err != nil {
		return err
	}

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	slog.Info(ready)

	var o redis.Options
	o.Engine.Logger = pool.NewLogger(slog.Default())
	c, err := me.Route.connect(o)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close(); <-c.Done() }()

	if me.Producer {
		return me.produce(ctx, c)
	}
	return redis.QueueWorker{
		Client: c, Set: setName, Handle: handle,
		Parallel: 8, Tries: 1000, TTR: time.Second, StopTimeout: 10 * time.Millisecond,
	}.Run(ctx)
}

// The kinds of job.
const (
	healthy   = "healthy"
	scheduled = "scheduled" // has a due time
	flaky     = "flaky"     // panics in its first delivery
	postponed = "postponed" // fails its first delivery, and asks for a pause that parks it
	rejected  = "rejected"  // returns ErrDoNotRetry
)

// order is the payload of a job. It repeats what the handler must find beside it.
type order struct {
	Queue, ID, Kind string
	Headers         map[string]string
	Added, Due      time.Time
	Takes           time.Duration
}

func newOrder(rng *rand.Rand, queue, id string) order {
	o := order{Queue: queue, ID: id, Kind: healthy, Headers: map[string]string{}, Added: time.Now()}
	o.Takes = time.Duration(rng.IntN(20)) * time.Millisecond
	for i := range rng.IntN(4) { // the jobs of a batch differ in length
		o.Headers[fmt.Sprint("trace", i)] = id
	}

	if rare := []string{scheduled, scheduled, scheduled, flaky, postponed, rejected}; rng.IntN(4) == 0 {
		o.Kind = rare[rng.IntN(len(rare))]
	}
	if o.Kind == scheduled {
		o.Due = o.Added.Add(time.Duration(rng.Int64N(int64(2 * time.Second))))
	}
	return o
}

// produce has a caller for each steady queue, so that a dead shard holds up no other, and one for new queues.
func (me child) produce(ctx context.Context, c *redis.Client) error {
	p, err := enqueue.NewStream(c, enqueue.StreamOptions{
		Set: setName, Producer: redis.ProducerOptions{Replicas: me.Route.Replicas, Timeout: 5 * time.Second},
	})
	if err != nil {
		return err
	}
	defer func() { _ = p.Close(); <-p.Done() }()

	var callers sync.WaitGroup
	for caller := range steadyQueues + 1 {
		callers.Go(func() {
			rng := tally.Rand(me.Number<<8 + uint64(caller))
			for n := 0; ctx.Err() == nil && (caller < steadyQueues || n < newQueues); n++ {
				id := fmt.Sprintf("%d.%d.%d", me.Number, caller, n)
				queue, pause := steadyQueue(caller), 300
				if caller == steadyQueues {
					queue, pause = "new"+id, 600
				}

				o := newOrder(rng, queue, id)
				add(ctx, p, o)
				slowness := min(10*time.Since(o.Added), time.Second) // a busy machine gets a lighter load
				time.Sleep(time.Duration(rng.IntN(pause))*time.Millisecond + slowness)
			}
		})
	}
	callers.Wait()
	return nil
}

func add(ctx context.Context, p *enqueue.Producer, o order) {
	payload, err := json.Marshal(o)
	if err != nil {
		panic(err)
	}

	id, err := p.Enqueue(ctx, enqueue.Job{Queue: o.Queue, ID: o.ID, Task: o.Kind, Due: o.Due, Headers: o.Headers, Payload: payload})
	switch {
	case err == nil && id != o.ID:
		record(wrong, o, "Enqueue returns the id "+id)
	case err == nil:
		record(acked, o, "")
	case errors.Is(err, enqueue.ErrExists):
		record(wrong, o, "its id is new, but Enqueue returns ErrExists")
	case fdengine.FateOf(err) == fdengine.NotSent:
		record(unsent, o, err.Error())
	default:
		record(failed, o, err.Error())
	}
}

func handle(ctx context.Context, j *redis.Job) error {
	now := time.Now()
	var o order
	err := json.Unmarshal(j.Payload(), &o)
	switch {
	case err != nil || j.Queue != o.Queue || j.ID != o.ID || j.Task() != o.Kind || !maps.Equal(j.Headers(), o.Headers):
		record(wrong, o, fmt.Sprintf("the handler gets job %s of %s with %v", j.ID, j.Queue, j.Fields))
	case now.Before(o.Due):
		record(wrong, o, fmt.Sprint("it starts early by ", o.Due.Sub(now)))
	}
	record(started, o, "")

	select {
	case <-time.After(o.Takes):
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	switch {
	case o.Kind == flaky && j.Deliveries == 1:
		panic(flaky)
	case o.Kind == postponed && j.Deliveries == 1:
		return redis.RetryAfter(1500*time.Millisecond, errors.New(postponed))
	case o.Kind == rejected:
		return redis.ErrDoNotRetry
	}
	record(done, o, "")
	return nil
}

// record appends an event to the ledger, in one write.
func record(event string, o order, note string) {
	fmt.Printf("%s %q %q %q %d %q\n", event, o.ID, o.Queue, o.Kind, o.Added.UnixNano(), note)
}
