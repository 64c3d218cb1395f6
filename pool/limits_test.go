package pool_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/pool"
)

// Each limit admits its value, and not one more. TestOneHandshakeFencesForAll covers the number of fences.
func TestLimitsAdmitTheirValueAndNoMore(t *testing.T) {
	for name, limit := range map[string]struct {
		value int
		try   func(t *testing.T, n int) (admitted int)
	}{
		"Size":             {3, leasesWith(pool.Options{Size: 3})},
		"Size of one":      {1, leasesWith(pool.Options{Size: 1})},
		"default Size":     {10, leasesWith(pool.Options{})},
		"FailWhenFull":     {3, leasesWith(pool.Options{Size: 3, FailWhenFull: true})},
		"MaxIdle":          {3, idleOf},
		"redials":          {dialctx.MaxAgain, redialsOf},
		"queued log lines": {1000, loggedOf},
	} {
		t.Run(name, func(t *testing.T) {
			for _, n := range []int{limit.value, limit.value + 1} {
				synctest.Test(t, func(t *testing.T) { require.Equal(t, limit.value, limit.try(t, n), "of %d", n) })
			}
		})
	}
}

func leasesWith(o pool.Options) func(*testing.T, int) int {
	return func(t *testing.T, n int) (leased int) {
		server := new(peer)
		o.DialFunc = server.dial
		p := newPool(t, o)

		for range n {
			if _, err := p.Lease(waitFor(t.Context(), true)); err == nil {
				leased++
			}
		}
		require.Equal(t, leased, server.dials())
		return leased
	}
}

// idleOf returns how many of n connections are still idle after half a second.
func idleOf(t *testing.T, n int) int {
	server := new(peer)
	p := newPool(t, pool.Options{DialFunc: server.dial, MaxIdle: 3})
	putAll(p, leaseMany(t, p, n))

	time.Sleep(500*ms - 1)
	require.Equal(t, n, server.open())

	time.Sleep(time.Nanosecond)
	synctest.Wait()
	return server.open()
}

// redialsOf returns how many new connections a handshake gets in one Lease, if it asks n times.
func redialsOf(t *testing.T, n int) int {
	server := new(peer)
	p := newPool(t, pool.Options{DialFunc: server.dial, Handshake: func(context.Context, *pool.Dial) error {
		if server.dials() <= n {
			return dialctx.Again{Err: errBoom}
		}
		return nil
	}})

	_, err := p.Lease(t.Context())
	require.Equal(t, server.dials() > n, err == nil, "%v", err)
	require.Equal(t, 1, server.maxOpen())
	return server.dials() - 1
}

// slowWriter delays each write by a second.
type slowWriter struct{ *logBuffer }

func (w slowWriter) Write(p []byte) (int, error) {
	time.Sleep(time.Second)
	return w.logBuffer.Write(p)
}

// loggedOf returns how many of n lines behind a slow one are logged. They must keep their order.
func loggedOf(t *testing.T, n int) int {
	var b logBuffer
	log := pool.NewLogger(slog.New(unlockedHandler{w: slowWriter{&b}}))
	log.Log(slog.LevelInfo, "0")
	synctest.Wait()

	for i := range n {
		log.Log(slog.LevelInfo, fmt.Sprint(i+1))
	}
	time.Sleep(time.Hour)

	lines := b.lines()
	for i, line := range lines {
		require.Equal(t, fmt.Sprint(i), line)
	}
	return len(lines) - 1
}

// unlockedHandler writes each message as a line. Unlike the handlers of slog, it would let calls overlap.
type unlockedHandler struct {
	slog.Handler
	w slowWriter
}

func (unlockedHandler) Enabled(context.Context, slog.Level) bool { return true }

func (h unlockedHandler) Handle(_ context.Context, r slog.Record) error {
	_, err := fmt.Fprintln(h.w, r.Message)
	return err
}

// Validate accepts the last valid value of each option, and rejects the next.
func TestValidateAtEachBound(t *testing.T) {
	for name, bound := range map[string]struct{ valid, invalid pool.Options }{
		"lowest port":   {pool.Options{Addr: "a:1"}, pool.Options{Addr: "a:0"}},
		"highest port":  {pool.Options{Addr: "a:65535"}, pool.Options{Addr: "a:65536"}},
		"Size":          {pool.Options{Addr: "a:1"}, pool.Options{Addr: "a:1", Size: -1}},
		"MaxIdle":       {pool.Options{Addr: "a:1"}, pool.Options{Addr: "a:1", MaxIdle: -1}},
		"KeepAlive":     {pool.Options{Addr: "a:1", KeepAlive: time.Second}, pool.Options{Addr: "a:1", KeepAlive: time.Second - 1}},
		"UserTimeout":   {pool.Options{Addr: "a:1", UserTimeout: ms}, pool.Options{Addr: "a:1", UserTimeout: ms - 1}},
		"Addr and Find": {pool.Options{Find: findAt("a:1")}, pool.Options{Find: findAt("a:1"), Addr: "a:1"}},
		"TLS without a host": {
			pool.Options{Addr: ":1", TLS: &tls.Config{InsecureSkipVerify: true}},
			pool.Options{Addr: ":1", TLS: &tls.Config{}},
		},
	} {
		require.NoError(t, bound.valid.Validate(), name)
		require.Error(t, bound.invalid.Validate(), name)
	}
}
