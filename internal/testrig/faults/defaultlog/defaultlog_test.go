package defaultlog_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// output is what slog's default logger has written during one test.
type output struct {
	t  *testing.T
	mu struct {
		sync.Mutex
		text strings.Builder
	}
}

func capture(t *testing.T) *output {
	o, before := &output{t: t}, slog.Default()
	slog.SetDefault(slog.New(slog.NewTextHandler(o, &slog.HandlerOptions{Level: slog.LevelDebug})))
	t.Cleanup(func() { slog.SetDefault(before) })
	return o
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.text.Write(b)
}

func (o *output) count(text string) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return strings.Count(o.mu.text.String(), text)
}

// flushed returns how often text occurs in the lines so far. They are written asynchronously, but in order.
func (o *output) flushed(text string) int {
	mark := "mark at " + time.Now().Format(time.RFC3339Nano)
	(*pool.Logger)(nil).Log(slog.LevelError, mark)
	require.Eventually(o.t, func() bool { return o.count(mark) == 1 }, 30*time.Second, time.Millisecond)
	return o.count(text)
}

func connect(t *testing.T) (*testserver.Redis, *redis.Client) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	c, err := redis.Open(t.Context(), redis.Options{Addr: s.Addr()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return s, c
}

func TestAProducerPrintsOnlyLossesAndPanics(t *testing.T) {
	out := capture(t)
	s, c := connect(t)
	p, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "jobs", Lanes: 1})
	require.NoError(t, err)
	require.NoError(t, p.Push(t.Context(), "lost"))
	require.Equal(t, 1, out.flushed("level="), "only the mark")

	s.Text("FLUSHALL")
	require.NoError(t, p.PushAsync(t.Context(), "kept", func(error) { panic("a broken callback") }))
	_, _ = p.Shutdown(t.Context())
	require.Equal(t, 1, out.flushed("lost acknowledged jobs"))
	require.Equal(t, 1, out.count("a broken callback"))
}

func TestAWorkerPrintsSomeOfItsPanics(t *testing.T) {
	out := capture(t)
	s, c := connect(t)
	s.Text("EVAL", "for i = 1, 200 do redis.call('XADD', 'jobs', '*', 'n', i) end", "0")
	w := redis.StreamWorker{
		Client: c, Options: redis.StreamOptions{Stream: "jobs", Group: "workers"}, Tries: 1, Parallel: 8,
		Handle: func(context.Context, *redis.Job) error { panic("a broken handler") },
	}

	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- w.Run(ctx) }()
	require.Eventually(t, func() bool { return s.Int("XLEN", "jobs:dead") == 200 }, time.Minute, 5*time.Millisecond)
	stop()
	<-ended

	require.InDelta(t, 21, out.flushed("a job's handler panicked"), 20)
	require.Positive(t, out.count("a broken handler"))
}

func TestARecreatedGroupIsPrinted(t *testing.T) {
	out := capture(t)
	s, c := connect(t)
	s.Text("XADD", "jobs", "*", "n", "1")
	jobs, err := redis.NewStreamConsumer(c, redis.StreamOptions{Stream: "jobs", Group: "workers", Name: "one"})
	require.NoError(t, err)
	defer jobs.Close()

	for recreated := range 2 {
		job, err := jobs.Reserve(t.Context())
		require.NoError(t, err)
		require.NoError(t, job.Ack(t.Context()))
		require.Equal(t, recreated, out.flushed("the consumer group is gone"))
		s.Text("XGROUP", "DESTROY", "jobs", "workers")
	}
}
