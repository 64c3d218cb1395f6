package pool_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/poolhook"
	"github.com/fdengine/fullduplex/pool"
)

// logBuffer is an io.Writer that collects log output. It is safe for concurrent use.
type logBuffer struct {
	mu struct {
		sync.Mutex
		b strings.Builder
	}
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mu.b.Write(p)
}

func (b *logBuffer) lines() []string {
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Split(strings.TrimSpace(b.mu.b.String()), "\n")
}

// logger returns a Logger that writes lines of at least the given level to b, without timestamps.
func (b *logBuffer) logger(level slog.Level) *pool.Logger {
	return pool.NewLogger(slog.New(slog.NewTextHandler(b, &slog.HandlerOptions{Level: level, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}})))
}

// Pools that share a Logger log an outage together: one line when it starts, one per minute while
// it lasts, and one when it ends.
func TestOutageIsLoggedOnceForAllPools(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b logBuffer
		s, log := &peer{}, b.logger(slog.LevelInfo)
		s.failWith(errBoom)
		began := time.Now()
		var workers sync.WaitGroup
		for range 8 {
			p := newPool(t, pool.Options{DialFunc: s.dial, Logger: log, Name: "worker"})
			workers.Go(func() {
				for {
					if c, err := p.Lease(context.Background()); err == nil {
						p.Put(c)
						return
					}
					time.Sleep(time.Second)
				}
			})
		}
		// Restore the server just before the workers' next attempt, to avoid racing with it.
		time.Sleep(time.Until(began.Add(150*time.Second - time.Millisecond)))
		s.failWith(nil)
		workers.Wait()
		attrs := ` server=peer.test:1 client=worker `
		require.Equal(t, []string{
			`level=WARN msg="no connection to the server"` + attrs + `reason=boom`,
			`level=WARN msg="still no connection to the server"` + attrs + `reason=boom for=1m0s`,
			`level=WARN msg="still no connection to the server"` + attrs + `reason=boom for=2m0s`,
			`level=INFO msg="connected to the server again"` + attrs + `after=2m30s`,
		}, b.lines())
	})
}

// The end of an outage is logged even if a different pool logged its start. Cluster discovery
// depends on this, because it creates a new pool for each attempt.
func TestRecoveryIsLoggedByAnotherPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b logBuffer
		s, log := &peer{}, b.logger(slog.LevelInfo)
		s.failWith(errBoom)
		for _, down := range []bool{true, true, false, false} {
			if !down {
				s.failWith(nil)
			}
			p := newPool(t, pool.Options{DialFunc: s.dial, Logger: log})
			_, err := p.Lease(t.Context())
			require.Equal(t, down, err != nil)
			require.NoError(t, p.Close())
			time.Sleep(time.Second)
		}
		require.Equal(t, []string{
			`level=WARN msg="no connection to the server" server=peer.test:1 reason=boom`,
			`level=INFO msg="connected to the server again" server=peer.test:1 after=2s`,
		}, b.lines())
	})
}

func TestClosedConnIsLoggedAtDebugOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b, all logBuffer
		for _, log := range []*pool.Logger{nil, b.logger(slog.LevelInfo), all.logger(slog.LevelDebug)} {
			p := newPool(t, pool.Options{DialFunc: (&peer{}).dial, Logger: log})
			one, two := lease(t, p), lease(t, p)
			p.Remove(one, errBoom)
			p.Put(two)
			require.NoError(t, p.Close())
		}
		require.Equal(t, []string{""}, b.lines())
		require.Equal(t, []string{
			`level=DEBUG msg="connection closed" server=peer.test:1 reason=failed`,
			`level=DEBUG msg="connection closed" server=peer.test:1 reason="pool closed"`,
		}, all.lines())
	})
}

func TestFaultyLogHandlerDoesNotBlockPool(t *testing.T) {
	release := make(chan struct{})
	for name, handler := range map[string]slog.Handler{"blocks": blockingHandler{release}, "panics": panickingHandler{}} {
		t.Run(name, func(t *testing.T) {
			s, log := &peer{}, pool.NewLogger(slog.New(handler))
			p := newPool(t, pool.Options{DialFunc: s.dial, Logger: log})
			s.failWith(errBoom)
			_, err := p.Lease(context.Background())
			require.ErrorIs(t, err, errBoom)
			s.failWith(nil)
			for range 1100 { // more lines than the logger holds back
				p.Remove(lease(t, p), nil)
			}
		})
	}
	close(release)
}

// blockingHandler is a slog.Handler that blocks until release is closed.
type blockingHandler struct{ release chan struct{} }

func (b blockingHandler) Enabled(context.Context, slog.Level) bool  { <-b.release; return false }
func (b blockingHandler) Handle(context.Context, slog.Record) error { return nil }
func (b blockingHandler) WithAttrs([]slog.Attr) slog.Handler        { return b }
func (b blockingHandler) WithGroup(string) slog.Handler             { return b }

// panickingHandler is a slog.Handler whose methods panic, because the embedded Handler is nil.
type panickingHandler struct{ slog.Handler }

// Every outage is logged under the address that last worked, and so is its end. A failure within a
// second of that end belongs to the old outage.
func TestEachOutageIsLoggedUnderItsServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b logBuffer
		server, role := new(peer), newFakeRole("")
		p := newPool(t, pool.Options{Find: role.find, DialFunc: server.dial, Logger: b.logger(slog.LevelInfo)})

		for _, dial := range []struct {
			pause time.Duration
			addr  string
			err   error
		}{
			{0, "a:1", nil},
			{0, "x:1", errBoom},
			{time.Second, "b:1", nil},
			{0, "x:1", errBoom},
			{time.Second, "b:1", nil},
			{time.Second - 1, "b:1", errBoom},
			{1, "b:1", errBoom},
		} {
			time.Sleep(dial.pause)
			role.addr.Store(dial.addr)
			server.failWith(dial.err)
			if c, err := p.Lease(t.Context()); err == nil {
				p.Remove(c, nil)
			}
		}

		require.Equal(t, []string{
			`level=WARN msg="no connection to the server" server=a:1 reason=boom`,
			`level=INFO msg="connected to the server again" server=b:1 after=1s "in place of"=a:1`,
			`level=WARN msg="no connection to the server" server=b:1 reason=boom`,
			`level=INFO msg="connected to the server again" server=b:1 after=1s`,
			`level=WARN msg="no connection to the server" server=b:1 reason=boom`,
		}, b.lines())
	})
}

func TestConnThatLeaseSkipsIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b logBuffer
		p := newPool(t, pool.Options{DialFunc: new(peer).dial, Logger: b.logger(slog.LevelDebug)})
		p.Put(lease(t, p))
		p.Expire(time.Now().Add(1))

		lease(t, p)
		require.Equal(t, []string{`level=DEBUG msg="connection closed" server=peer.test:1 reason=age`}, b.lines())
	})
}

// Lines reach a slow handler one at a time, in order, however they are grouped.
func TestLinesKeepTheirOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b logBuffer
		log := pool.NewLogger(slog.New(unlockedHandler{w: slowWriter{&b}}))

		var want []string
		for i := range 50 {
			want = append(want, fmt.Sprint(i))
			log.Log(slog.LevelInfo, want[i])
			if i%5 == 4 {
				synctest.Wait()
			}
			if i%10 == 9 {
				time.Sleep(time.Minute)
			}
		}
		require.Equal(t, want, b.lines())
	})
}

func TestOnlyTheFirstWaitForABlockedHandlerTakesTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		defer close(release)
		blocked := &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr { <-release; return a }}
		log := pool.NewLogger(slog.New(slog.NewTextHandler(io.Discard, blocked)))
		p, err := pool.New(pool.Options{Addr: "127.0.0.1:1", Logger: log})
		require.NoError(t, err)
		defer p.Close()

		log.Log(slog.LevelError, "line")
		began := time.Now()
		for range 50 {
			poolhook.Of(p).AwaitLog()
		}
		require.InDelta(t, 100*time.Millisecond, time.Since(began), float64(10*time.Millisecond))
	})
}

func TestAWaitEndsWithItsLinesOnceTheHandlerHasRecovered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var handled atomic.Int32
		delays := make(chan time.Duration, 1)
		slow := &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.MessageKey {
				time.Sleep(<-delays)
				handled.Add(1)
			}
			return a
		}}
		log := pool.NewLogger(slog.New(slog.NewTextHandler(io.Discard, slow)))
		p, err := pool.New(pool.Options{Addr: "127.0.0.1:1", Logger: log})
		require.NoError(t, err)
		defer p.Close()
		logAndWait := func(delay time.Duration) time.Duration {
			began := time.Now()
			delays <- delay
			log.Log(slog.LevelError, "line")
			poolhook.Of(p).AwaitLog()
			return time.Since(began)
		}

		logAndWait(time.Second)
		require.Zero(t, handled.Load())
		time.Sleep(time.Second)

		require.InDelta(t, 20*time.Millisecond, logAndWait(20*time.Millisecond), float64(time.Millisecond))
		require.EqualValues(t, 2, handled.Load())
	})
}
