package jobs_test

import (
	"context"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/pool"
)

// A lease's Wait may be longer than the client's read timeout.
func TestLeaseWaitsBeyondTheReadTimeout(t *testing.T) {
	t.Parallel()
	c := connect(t, jobs.Options{Addrs: []string{start(t, server.Options{}).Addr()}, Budget: -1})
	q := jobs.Lease{Queue: "q", Count: 1, For: time.Minute, Wait: 3500 * time.Millisecond}
	began := time.Now()
	leased, err := c.Lease(t.Context(), q)
	require.NoError(t, err)
	require.Empty(t, leased)
	require.GreaterOrEqual(t, time.Since(began), q.Wait)

	q.Wait = wire.MaxWait
	_, err = c.Submit(t.Context(), jobs.Job{Queue: "q", Due: time.Now().Add(1200 * time.Millisecond)})
	require.NoError(t, err)
	leased, err = c.Lease(t.Context(), q)
	require.NoError(t, err)
	require.Len(t, leased, 1)

	q.Wait += time.Second
	_, err = c.Lease(t.Context(), q)
	require.ErrorIs(t, err, jobs.ErrInvalid)
}

// dropping starts a fake leader that closes each connection at the first request after the
// handshake. requests counts those requests.
func dropping(t *testing.T) (addr string, requests *atomic.Int32) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var wg sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); wg.Wait() })
	addr, requests = l.Addr().String(), new(atomic.Int32)
	wg.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			wg.Go(func() {
				defer c.Close()
				_, _ = io.ReadFull(c, wire.Hello{}.Append(nil))
				_, _ = c.Write(wire.AppendWelcome(nil, wire.Welcome{Node: addr, Term: 1}))
				if n, _ := c.Read(make([]byte, 4096)); n > 0 {
					requests.Add(1)
				}
			})
		}
	})
	return addr, requests
}

func TestBudgetLimitsResends(t *testing.T) {
	t.Parallel()
	for budget, want := range map[int]int32{-1: 1, 2: 3, 0: 101} {
		addr, requests := dropping(t)
		c := connect(t, jobs.Options{Addrs: []string{addr}, Budget: budget, MaxOutage: -1, BackoffMin: time.Microsecond, BackoffMax: time.Microsecond})
		_, err := c.Submit(t.Context(), jobs.Job{Queue: "q"})
		require.Equal(t, fdengine.MaybeExecuted, fdengine.FateOf(err))
		require.Equal(t, want, requests.Load())
	}
}

func TestInvalidBackoffIsRefused(t *testing.T) {
	err := jobs.Options{Addrs: []string{"a:1"}, BackoffMin: time.Second, BackoffMax: time.Millisecond}.Validate()
	require.ErrorContains(t, err, "BackoffMax is 1ms")
}

type lines chan string

func (l lines) Write(b []byte) (int, error) {
	l <- string(b)
	return len(b), nil
}

func explode() { panic("boom") }

func TestAPanicIsLoggedWithItsStack(t *testing.T) {
	t.Parallel()
	o := jobs.Options{Addrs: []string{start(t, server.Options{}).Addr()}}
	c := connect(t, o)
	_, err := c.Submit(t.Context(), jobs.Job{ID: "a", Queue: "q", Tries: 1})
	require.NoError(t, err)
	log := make(lines, 100)
	o.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelError})))
	ctx, stop := context.WithCancel(t.Context())
	require.NoError(t, jobs.Worker{Options: o, Queue: "q", Handle: func(context.Context, *jobs.Record) ([]byte, error) {
		stop()
		explode()
		return nil, nil
	}}.Run(ctx))
	j, err := c.Get(t.Context(), "a")
	require.NoError(t, err)
	require.Equal(t, "panic in Handle: boom", string(j.Output))
	select {
	case line := <-log:
		require.Regexp(t, `job=a .*jobs_test\.explode.*limits_test\.go`, line)
	case <-time.After(time.Minute):
		require.Fail(t, "nothing was logged")
	}
}
