package jobs_test

import (
	"context"
	"log/slog"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/pool"
)

// await discards log lines up to one that contains text.
func (l lines) await(t *testing.T, text string) {
	t.Helper()
	for timeout := time.After(20 * time.Second); ; {
		select {
		case line := <-l:
			if strings.Contains(line, text) {
				return
			}
		case <-timeout:
			t.Fatalf("%q was not logged", text)
		}
	}
}

func succeed(context.Context, *wire.Record) ([]byte, error) { return nil, nil }

// While a refusal lasts, a worker logs it, backs off and keeps waiting.
func TestWorkerWaitsOutLastingRefusals(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		word     wire.Word
		atHello  bool
		attempts int64         // how many refusals the fault lasts for
		backoff  time.Duration // 0 = default
	}{
		"no leader":         {word: wire.NoMaster, atHello: true, attempts: 8},
		"not ready":         {word: wire.NotReady, attempts: 8},
		"full disk":         {word: wire.DiskFull, attempts: 12},
		"busy":              {word: wire.Busy, attempts: 12},
		"uncertain":         {word: wire.Uncertain, attempts: 8},
		"beyond the budget": {word: wire.Uncertain, attempts: 150, backoff: time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var refusals atomic.Int64
			var repaired, leased atomic.Bool
			addr := fakeNode(t, func(q wire.Request) []byte {
				_, hello := q.(wire.Hello)
				_, lease := q.(wire.LeaseOnce)
				_, next := q.(wire.LeaseNext)
				affected := lease || test.atHello
				switch {
				case affected && !repaired.Load():
					refusals.Add(1)
					return wire.AppendError(nil, wire.Refuse(test.word, "lasting"))
				case hello:
					return wire.AppendWelcome(nil, wire.Welcome{Term: 1})
				case lease, next:
					leased.Store(true)
					return wire.AppendJobs(nil, nil)
				}
				return wire.AppendOK(nil)
			})
			log, began := make(lines, 1000), time.Now()
			run(t, jobs.Worker{Queue: "q", Options: jobs.Options{
				Addrs: []string{addr}, BackoffMin: test.backoff, BackoffMax: test.backoff,
				Logger: pool.NewLogger(slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))),
			}}, succeed)
			if test.atHello {
				log.await(t, "no connection")
			} else {
				log.await(t, string(test.word))
			}
			for n := range test.attempts {
				require.Eventually(t, func() bool { return refusals.Load() > n }, 20*time.Second, 20*time.Millisecond, "no attempt after %d", n)
			}
			if test.backoff == 0 {
				require.Less(t, float64(refusals.Load()), 20*(1+time.Since(began).Seconds()))
			}
			if test.word.Later() {
				require.Empty(t, log, "the refusal is logged once")
			}
			repaired.Store(true)
			require.Eventually(t, leased.Load, 20*time.Second, 5*time.Millisecond)
		})
	}
}

// Only STALE proves that a lease is lost. After a renewal that has spent its resends, the run goes on.
func TestAFailedRenewalDoesNotStopTheRun(t *testing.T) {
	t.Parallel()
	const refused = 110 // more than the resends of one request
	var renewals atomic.Int64
	addr := fakeNode(t, func(q wire.Request) []byte {
		switch q.(type) {
		case wire.Hello:
			return wire.AppendWelcome(nil, wire.Welcome{Term: 1})
		case wire.LeaseOnce:
			return wire.AppendJobs(nil, []wire.Record{{Job: wire.Job{ID: "a", Tries: 2}, Token: 1, Runs: 1}})
		case wire.Renew:
			if renewals.Add(1) <= refused {
				return wire.AppendError(nil, wire.Refuse(wire.Uncertain, ""))
			}
			return wire.AppendError(nil, wire.Refuse(wire.Stale, ""))
		}
		return wire.AppendOK(nil)
	})

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var cause error
	o := jobs.Options{Addrs: []string{addr}, BackoffMin: time.Millisecond, BackoffMax: time.Millisecond}
	w := jobs.Worker{Options: o, Queue: "q", Lease: 100 * time.Millisecond}
	w.Handle = func(ctx context.Context, _ *jobs.Record) ([]byte, error) {
		<-ctx.Done()
		cause = context.Cause(ctx)
		stop()
		return nil, nil
	}
	require.NoError(t, w.Run(ctx))
	require.ErrorIs(t, cause, jobs.ErrStale)
}

func TestWorkerWaitsForANodeThatIsDown(t *testing.T) {
	t.Parallel()
	addr := start(t, server.Options{}).Addr()
	link, log := relay.Start(t, addr, relay.Options{}), make(lines, 1000)
	link.Refuse()
	logger := pool.NewLogger(slog.New(slog.NewTextHandler(log, nil)))
	run(t, jobs.Worker{Queue: "q", Options: jobs.Options{Addrs: []string{link.Addr()}, MaxOutage: 1, Logger: logger}}, succeed)
	log.await(t, "no connection")
	c := connect(t, jobs.Options{Addrs: []string{addr}})
	_, err := c.Submit(t.Context(), jobs.Job{ID: "a", Queue: "q"})
	require.NoError(t, err)
	require.NoError(t, link.Admit())
	require.Equal(t, wire.Done, ended(t, c, "a").State)
}

func TestWorkerWithLongestDurations(t *testing.T) {
	t.Parallel()
	const longest = math.MaxInt64
	o := jobs.Options{Addrs: []string{start(t, server.Options{}).Addr()}}
	c := connect(t, o)
	_, err := c.Submit(t.Context(), jobs.Job{ID: "a", Queue: "q"})
	require.NoError(t, err)
	ctx, stop := context.WithTimeout(t.Context(), 20*time.Second)
	defer stop()
	w := jobs.Worker{
		Options: jobs.Options{Addrs: o.Addrs, MaxOutage: longest, ReadTimeout: longest, BackoffMin: longest, BackoffMax: longest},
		Queue:   "q", Grace: longest, StopTimeout: longest,
		Handle: func(ctx context.Context, _ *jobs.Record) ([]byte, error) {
			stop()
			_, err := c.Submit(ctx, jobs.Job{Queue: "other"}) // fails if the stop cancels ctx
			return nil, err
		},
	}
	require.NoError(t, w.Run(ctx))
	j, err := c.Get(t.Context(), "a")
	require.NoError(t, err)
	require.Equal(t, wire.Done, j.State)

	w.Lease, w.Timeout = longest, longest // the protocol limits these two
	require.ErrorContains(t, w.Run(ctx), "want 100ms to 24h")
	require.ErrorContains(t, w.Run(ctx), "want 0 to 720h")
}
