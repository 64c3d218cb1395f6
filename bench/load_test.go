package bench

import (
	"bytes"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/echo"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/pool"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type load struct {
	callers, depth, size int
	rtt                  time.Duration
}

func (l load) String() string {
	return fmt.Sprintf("callers=%d/depth=%d/size=%d/rtt=%dus", l.callers, l.depth, l.size, l.rtt.Microseconds())
}

// fixture holds the parameters of one benchmark, with the echo server and the engine that it runs
// on.
type fixture struct {
	load
	server *echo.Server
	addr   string // address to dial; connections to it have the added round-trip time
	engine *fdengine.Engine
	cmd    *echo.Cmd
}

// method sets up one way of sending commands. It returns a function that sends n commands.
// Goroutines call that function concurrently, with n from 1 to the benchmark's pipeline depth.
type method func(testing.TB, *fixture) (send func(n int) error)

func newFixture(tb testing.TB, l load) *fixture {
	f := &fixture{load: l, server: echo.Start(tb), cmd: &echo.Cmd{Value: bytes.Repeat([]byte("v"), l.size)}}
	f.addr = relay.WithLatency(tb, f.server.Addr(), l.rtt)
	f.engine = newEngine(tb, f.addr, fdengine.Options{})
	return f
}

func newEngine(tb testing.TB, addr string, o fdengine.Options) *fdengine.Engine {
	p, err := pool.New(pool.Options{Addr: addr})
	require.NoError(tb, err)
	o.Protocol, o.Leaser = echo.NewProtocol, p
	o.ReadTimeout = time.Minute
	e, err := fdengine.New(o)
	require.NoError(tb, err)
	tb.Cleanup(func() {
		_ = e.Close()
		<-e.Done()
		_ = p.Close()
		<-p.Done()
	})
	return e
}

// drive divides total commands among the callers, waits for all replies and returns the engine's
// stats.
func (f *fixture) drive(tb testing.TB, send func(int) error, total int) fdengine.Stats {
	var taken atomic.Int64
	var callers sync.WaitGroup
	for range f.callers {
		callers.Go(func() {
			for {
				n := min(f.depth, total+f.depth-int(taken.Add(int64(f.depth))))
				if n <= 0 {
					return
				}
				if err := send(n); err != nil {
					tb.Error(err)
					return
				}
			}
		})
	}
	callers.Wait()
	require.NoError(tb, f.engine.Flush(tb.Context()))
	return f.engine.Stats()
}

// run benchmarks the sending method m under each workload. It uses b.N because b.Loop cannot be
// shared among goroutines.
func run(b *testing.B, m method, loads []load) {
	for _, l := range loads {
		b.Run(l.String(), func(b *testing.B) {
			f := newFixture(b, l)
			send := m(b, f)
			before := f.drive(b, send, 2*l.callers*l.depth) // warm-up: connects and fills the pools
			b.ReportAllocs()
			b.SetBytes(int64(l.size))
			b.ResetTimer()
			after := f.drive(b, send, b.N)
			b.StopTimer()
			perWrite := 1.0 // the unpipelined baseline writes each command separately
			if after.Writes > 0 {
				perWrite = float64(after.Sent-before.Sent) / float64(after.Writes-before.Writes)
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "commands/s")
			b.ReportMetric(perWrite, "commands/write")
		})
	}
}

func TestBenchmarksSendExpectedCommandCount(t *testing.T) {
	for name, c := range map[string]struct {
		method            method
		answered, replays uint64
	}{
		"Unpipelined":   {unpipelined, 0, 0},
		"Pool":          {pooled, 0, 0},
		"Do":            {do, 50, 0},
		"AllowCallerIO": {doAlone, 50, 0},
		"DoBatch":       {doBatch, 50, 0},
		"Submit":        {submit, 50, 0},
		"Replay":        {replay, 50, 50},
	} {
		t.Run(name, func(t *testing.T) {
			f, begun := newFixture(t, load{1, 16, 64, far}), time.Now()
			stats := f.drive(t, c.method(t, f), 50)
			require.Equal(t, c.answered, stats.Answered)
			require.Equal(t, c.replays, stats.Replays)
			require.GreaterOrEqual(t, time.Since(begun), 4*far)
		})
	}
}
