package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/hibiken/asynq"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/queueset"
	children "github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// This file has the two contenders of BenchmarkStreamWorkerSet.

const (
	tenantSet    = "hooks"
	setParallel  = 32 // the default of QueueWorker
	setCallers   = 64
	eagerPolling = 10 * time.Millisecond
)

// tenants returns the names of n queues.
func tenants(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprint("tenant", i)
	}
	return names
}

// tenantHandler runs a job.
type tenantHandler func(payload []byte)

// queueSystem is a client and a worker for many queues.
type queueSystem interface {
	// client returns the call that adds a job, and the one that closes the client.
	client(b *testing.B, addr string) (add func(queue, payload string) error, closeClient func())
	// filler returns a producer that builds a backlog quickly.
	filler(c *redis.Client) (*enqueue.Producer, error)
	// serve runs a worker until ctx is done.
	serve(ctx context.Context, addr string, queues []string, handle tenantHandler) error
	// reserved counts the jobs of a queue that workers have taken.
	reserved(s *testserver.Redis, queue string) int
}

// bothSystems has ours first.
var bothSystems = []queueSystem{setSystem{}, asynqSystem{eagerPolling}}

type setSystem struct{}

func (y setSystem) client(b *testing.B, addr string) (func(queue, payload string) error, func()) {
	c, err := redis.New(redis.Options{Addr: addr})
	require.NoError(b, err)
	p, err := y.filler(c)
	require.NoError(b, err)

	return func(queue, payload string) error {
		_, err := p.Enqueue(context.Background(), enqueue.Job{Queue: queue, Task: "job", Payload: []byte(payload)})
		return err
	}, func() { _ = p.Close(); _ = c.Close() }
}

func (setSystem) filler(c *redis.Client) (*enqueue.Producer, error) {
	return enqueue.NewStream(c, enqueue.StreamOptions{Set: tenantSet})
}

func (setSystem) serve(ctx context.Context, addr string, _ []string, handle tenantHandler) error {
	c, err := redis.New(redis.Options{Addr: addr})
	if err != nil {
		return err
	}
	defer c.Close()

	return redis.QueueWorker{
		Client: c, Set: tenantSet,
		Handle: func(_ context.Context, j *redis.Job) error { handle(j.Payload()); return nil },
	}.Run(ctx)
}

func (setSystem) reserved(s *testserver.Redis, queue string) int {
	const count = "return redis.pcall('XPENDING', KEYS[1], ARGV[1])[1] or 0" // a queue has no group before its first check
	return s.Int("EVAL", count, "1", queueset.Set(tenantSet).Stream(queue), queueset.Group)
}

// asynqSystem gives all queues the same weight.
type asynqSystem struct {
	polling time.Duration // the pause after finding all queues empty
}

func (asynqSystem) client(_ *testing.B, addr string) (func(queue, payload string) error, func()) {
	client := asynq.NewClient(asynq.RedisClientOpt{Addr: addr, PoolSize: setCallers})
	return func(queue, payload string) error {
		_, err := client.Enqueue(asynq.NewTask("job", []byte(payload)), asynq.Queue(queue))
		return err
	}, func() { _ = client.Close() }
}

func (asynqSystem) filler(c *redis.Client) (*enqueue.Producer, error) {
	return enqueue.NewAsynq(c, enqueue.AsynqOptions{})
}

func (y asynqSystem) serve(ctx context.Context, addr string, queues []string, handle tenantHandler) error {
	weights := map[string]int{}
	for _, queue := range queues {
		weights[queue] = 1
	}

	server := asynq.NewServer(asynq.RedisClientOpt{Addr: addr, PoolSize: 2 * setParallel}, asynq.Config{
		Concurrency: setParallel, Queues: weights, LogLevel: asynq.FatalLevel, TaskCheckInterval: y.polling,
		DelayedTaskCheckInterval: time.Minute, JanitorInterval: time.Minute, // each visits all queues
	})
	if err := server.Start(asynq.HandlerFunc(func(_ context.Context, t *asynq.Task) error { handle(t.Payload()); return nil })); err != nil {
		return err
	}
	<-ctx.Done()
	server.Shutdown()
	return nil
}

func (asynqSystem) reserved(s *testserver.Redis, queue string) int {
	return s.Int("LLEN", "asynq:{"+queue+"}:active")
}

// setBench is the server of one row.
type setBench struct {
	*testing.B
	server *testserver.Redis
}

// fill adds that many jobs to each queue.
func (b setBench) fill(y queueSystem, queues []string, each int, payload string) {
	c, err := redis.New(redis.Options{Addr: b.server.Addr()})
	require.NoError(b, err)
	defer c.Close()
	p, err := y.filler(c)
	require.NoError(b, err)

	job := enqueue.Job{Task: "job", Payload: []byte(payload)}
	for _, job.Queue = range queues {
		for range each {
			require.NoError(b, p.EnqueueAsync(b.Context(), job, func(_ string, err error) { assert.NoError(b, err) }))
		}
	}
	_, err = p.Shutdown(b.Context())
	require.NoError(b, err)
}

// startWorkers runs n workers, each with its own client, until stop.
func (b setBench) startWorkers(y queueSystem, n int, queues []string, handle tenantHandler) (stop func()) {
	ctx, cancel := context.WithCancel(b.Context())
	var running sync.WaitGroup
	for range n {
		running.Go(func() { assert.NoError(b, y.serve(ctx, b.server.Addr(), queues, handle)) })
	}
	return func() { cancel(); running.Wait() }
}

// info returns a number from INFO.
func (b setBench) info(field string) float64 {
	n, err := strconv.ParseFloat(regexp.MustCompile(`\n` + field + `:(\d+)`).FindStringSubmatch(b.server.Text("INFO"))[1], 64)
	require.NoError(b, err)
	return n
}

var (
	setChildAddr   = flag.String("set.child.addr", "", "the server of BenchmarkChildOfSet")
	setChildRole   = flag.String("set.child.role", "", "what it does")
	setChildSystem = flag.Int("set.child.system", 0, "its index in bothSystems")
	setChildQueue  = flag.String("set.child.queue", "", "the queue of its one job")
)

// The roles of a child.
const (
	addsOne    = "add"  // adds a job, and exits without closing anything
	works      = "work" // runs jobs until it is killed
	asynqIdles = "idle" // runs idle servers of asynq, at their default interval, until it is killed
)

// startChild runs BenchmarkChildOfSet in a new process.
func (b setBench) startChild(role string, system int, queue string) *children.Process {
	self, err := os.Executable()
	require.NoError(b, err)
	cmd := exec.Command(self, "-test.run=^$", "-test.bench=^BenchmarkChildOfSet$", "-test.benchtime=1x",
		"-set.child.addr", b.server.Addr(), "-set.child.role", role, "-set.child.system", fmt.Sprint(system), "-set.child.queue", queue)
	p, err := children.Start(cmd, filepath.Join(b.TempDir(), "log"))
	require.NoError(b, err)
	b.Cleanup(p.Kill)
	return p
}

// BenchmarkChildOfSet is the program of a child.
func BenchmarkChildOfSet(b *testing.B) {
	y := bothSystems[*setChildSystem]
	switch *setChildRole {
	case addsOne:
		add, _ := y.client(b, *setChildAddr)
		require.NoError(b, add(*setChildQueue, timestamp()))
		os.Exit(0)

	case works:
		var first sync.Once
		require.NoError(b, y.serve(b.Context(), *setChildAddr, tenants(someTenants), func([]byte) {
			first.Do(func() { fmt.Println(childWorks) })
			time.Sleep(time.Millisecond)
		}))

	case asynqIdles:
		var running sync.WaitGroup
		for range idleWorkers {
			running.Go(func() {
				assert.NoError(b, asynqSystem{time.Second}.serve(b.Context(), *setChildAddr, tenants(manyTenants), nil))
			})
		}
		running.Wait()

	default:
		b.Skip("BenchmarkStreamWorkerSet runs it")
	}
}

const childWorks = "the first job has started"

func timestamp() string { return time.Now().Format(time.RFC3339Nano) }
