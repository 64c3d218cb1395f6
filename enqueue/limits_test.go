package enqueue_test

import (
	"encoding/json"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

type tree struct {
	Name        string
	Left, Right *tree
}

func allocatedBy(f func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}

// The test is not parallel, because it counts the allocations of the process.
func TestAJobBeyondALimitIsRefusedBeforeItIsEncoded(t *testing.T) {
	const limit = 4 << 20
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	c := connect(t, redis.Options{Addr: s.Addr(), Engine: fdengine.Options{MaxRequest: limit}})

	text := strings.Repeat("x", 2*limit)
	wide, typedWide := any("leaf"), &tree{Name: "leaf"}
	for range 18 { // each level doubles the JSON, but not the memory
		wide, typedWide = []any{wide, wide}, &tree{Left: typedWide, Right: typedWide}
	}
	deep := new(tree)
	for range 100_000 {
		deep = &tree{Left: deep}
	}
	large := []any{
		text, json.RawMessage(`"` + text + `"`), map[string]any{text: 1}, strings.Repeat("\x01", limit/2),
		[]string{text}, map[string]tree{"a": {Name: text}}, struct{ Data []byte }{[]byte(text)}, []any{wide, wide, wide, wide}, typedWide,
	}

	for _, f := range frameworks {
		p, err := f.open(c, "mail", redis.ProducerOptions{})
		require.NoError(t, err)
		refusal := func(job enqueue.Job) (err error) {
			require.Less(t, allocatedBy(func() { _, err = p.Enqueue(bg, job) }), limit/8, f.name)
			require.Equal(t, fdengine.NotSent, fdengine.FateOf(err), f.name)
			return err
		}

		require.ErrorIs(t, refusal(enqueue.Job{Task: text}), fdengine.ErrTooLarge)
		if f.name == "asynq" || f.name == "bullmq" {
			require.ErrorIs(t, refusal(enqueue.Job{Task: "t", Payload: large[1].(json.RawMessage)}), fdengine.ErrTooLarge)
			continue
		}
		for i, arg := range large {
			require.ErrorIs(t, refusal(enqueue.Job{Task: "t", Args: []any{arg}}), fdengine.ErrTooLarge, "%s, argument %d", f.name, i)
		}
		requireFieldError(t, "Args", refusal(enqueue.Job{Task: "t", Args: []any{deep}}))
		if f.name != "sidekiq" {
			require.ErrorIs(t, refusal(enqueue.Job{Task: "t", Kwargs: map[string]any{"a": text}}), fdengine.ErrTooLarge)
			requireFieldError(t, "Kwargs", refusal(enqueue.Job{Task: "t", Kwargs: map[string]any{"a": deep}}))
		}
	}
	require.Zero(t, s.Int("DBSIZE"))
}

// The test is not parallel, because it measures the heap of the process.
func TestAWaitingJobHoldsNoBufferOfALargerOne(t *testing.T) {
	const callers = 100
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	c := connect(t, redis.Options{Addr: s.Addr(), Engine: fdengine.Options{ReadTimeout: time.Minute}})
	require.NoError(t, c.Ping(bg))                   // a dial would soon give up on the stopped server
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection would empty the pools

	// enqueueAll lets each caller wait with a job on a producer of its own, and then calls waiting.
	enqueueAll := func(text string, waiting func()) {
		s.Stop()
		var all sync.WaitGroup
		for i := range callers {
			p, err := celery.open(c, strconv.Itoa(i), redis.ProducerOptions{})
			require.NoError(t, err)
			all.Go(func() { assert.NoError(t, second(p.Enqueue(bg, enqueue.Job{Task: "t", Args: []any{text}}))) })
		}
		require.Eventually(t, func() bool { return c.Stats().Producers.QueueJobs == callers }, time.Minute, time.Millisecond)
		waiting()
		s.Cont()
		all.Wait()
	}

	before := liveHeap()
	enqueueAll(strings.Repeat("x", 400_000), func() {})
	enqueueAll("small", func() { require.Less(t, liveHeap()-before, callers*100_000) })
}

func liveHeap() int {
	runtime.GC() // the second collection frees what the pools hold
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}
