package redis

import (
	"bytes"
	"context"
	"flag"
	"log/slog"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
)

// nullServerClient returns a client of a server that stores nothing and always replies +OK. The client is
// warmed up, so its one-time allocations are done.
func nullServerClient(t *testing.T) *Client {
	l, err := (&scripted.Null{Reply: "+OK\r\n"}).Listen()
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	c := connect(t, Options{Addr: l.Addr().String()})
	for range 2000 {
		do(t, c, Set("key", "warm"))
	}
	return c
}

// raceEnabled reports whether the race detector is on. The detector makes sync.Pool drop values, which
// causes allocations.
func raceEnabled() bool {
	info, _ := debug.ReadBuildInfo()
	return slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// lockedBuffer is a buffer that engines and their hooks can write to concurrently.
type lockedBuffer struct {
	mu struct {
		sync.Mutex
		b bytes.Buffer
	}
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.b.Write(p)
}

func (l *lockedBuffer) text() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.b.String()
}

func second[T any](_ T, err error) error { return err }

func expireField(p *Pipeline) error {
	p.HExpire("k", time.Minute, "f")
	return nil
}

var bg = context.Background()

// once returns the expected result of work if n jobs, numbered from first, are each delivered once.
func once(first, n int) map[string]int {
	m := map[string]int{}
	for i := range n {
		m[strconv.Itoa(first+i)] = 1
	}
	return m
}

// equal returns a check that a call returned want, unless it failed.
func equal[T any](t *testing.T, want T) func(T, error) error {
	return func(got T, err error) error {
		if err == nil {
			require.Equal(t, want, got)
		}
		return err
	}
}

var fullSize = flag.Bool("redis.full", false, "run the seeded and volume tests at their full size")

// sized returns the size of a randomized or high-volume test: the full argument if the -redis.full
// flag is set, and otherwise the short argument.
func sized(short, full int) int {
	if *fullSize {
		return full
	}
	return short
}

const ok = "+OK\r\n"

func logTo(log *lockedBuffer) (o Options) {
	o.Engine.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(log, nil)))
	return o
}

// pollUntil calls ok, on the goroutine of the test, until it returns true.
func pollUntil(t *testing.T, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(40 * time.Second); !ok(); time.Sleep(10 * time.Millisecond) {
		require.True(t, time.Now().Before(end), "the condition was not met in time")
	}
}

// next returns the next message of s, waiting for at most 20 s.
func next(t *testing.T, s *Subscription) Message {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	m, err := s.Receive(ctx)
	require.NoError(t, err)
	return m
}

func errOnly[T any](_ T, err error) error { return err }

// Sized exports sized for package redis_test.
var Sized = sized

// requireRepeated checks that an element of a list consists of size copies of fill. The server
// compares the bytes, because the race detector makes a large reply expensive.
func requireRepeated(t *testing.T, s *testserver.Redis, key string, index int, fill byte, size int) {
	t.Helper()
	const describe = `local v = redis.call('LINDEX', KEYS[1], ARGV[1])
		return {#v, v:byte(1), v:sub(2) == v:sub(1, -2) and 'uniform' or 'mixed'}`
	got, err := s.Do("EVAL", describe, "1", key, strconv.Itoa(index))
	require.NoError(t, err)
	require.Equal(t, []any{int64(size), int64(fill), "uniform"}, got, "value %d of %s", index, key)
}

// requireCounts checks that each result has the value that want returns for its index.
func requireCounts(t *testing.T, results []*Result[int64], want func(i int) int) {
	t.Helper()
	for i, r := range results {
		if r.Val() != int64(want(i)) {
			t.Fatalf("result %d is %d, %v, want %d", i, r.Val(), r.Err(), want(i))
		}
	}
}
