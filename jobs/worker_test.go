package jobs_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// run runs w with handle until the test ends. The returned channel receives each job passed to
// handle.
func run(t *testing.T, w jobs.Worker, handle func(ctx context.Context, j *wire.Record) ([]byte, error)) <-chan wire.Record {
	got := make(chan wire.Record, 100)
	w.Handle = func(ctx context.Context, j *wire.Record) ([]byte, error) {
		got <- *j
		return handle(ctx, j)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		require.NoError(t, <-done)
	})
	return got
}

// ended waits until the job is done, failed or canceled, and returns its record. The limit is long,
// because each pause of the process gives a running job another 10 s.
func ended(t *testing.T, c *jobs.Client, id string) *wire.Record {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	j, err := c.Wait(ctx, id)
	require.NoError(t, err)
	return j
}

func TestWorkerRetriesUntilDoneOrOutOfTries(t *testing.T) {
	t.Parallel()
	o := jobs.Options{Addrs: []string{start(t, server.Options{}).Addr()}}
	c := connect(t, o)
	run(t, jobs.Worker{Options: o, Queue: "q", Name: "w", Parallel: 2}, func(_ context.Context, j *wire.Record) ([]byte, error) {
		switch {
		case string(j.Payload) == "panics":
			panic("ouch")
		case string(j.Payload) == "second time" && j.Runs == 1:
			return nil, errors.New("not yet")
		}
		return append([]byte("did "), j.Payload...), nil
	})
	for _, what := range []string{"first time", "second time", "panics"} {
		_, err := c.Submit(t.Context(), wire.Job{ID: what, Queue: "q", Payload: []byte(what), Tries: 2, Backoff: time.Millisecond})
		require.NoError(t, err)
	}
	for id, want := range map[string]wire.Record{
		"first time":  {State: wire.Done, Runs: 1, Output: []byte("did first time")},
		"second time": {State: wire.Done, Runs: 2, Output: []byte("did second time")},
		"panics":      {State: wire.Failed, Runs: 2, Output: []byte("panic in Handle: ouch")},
	} {
		j := ended(t, c, id)
		require.Equal(t, want, wire.Record{State: j.State, Runs: j.Runs, Output: j.Output})
		require.Equal(t, "w", j.Worker)
	}
	stats, err := c.Stats(t.Context())
	require.NoError(t, err)
	require.Equal(t, "w", stats.Members[0].Name)
}

func TestWorkerRenewsLeaseUntilJobIsCanceled(t *testing.T) {
	t.Parallel()
	const lease = testserver.ShortTimeout
	o := jobs.Options{Addrs: []string{start(t, server.Options{}).Addr()}}
	c := connect(t, o)
	got := run(t, jobs.Worker{Options: o, Queue: "q", Lease: lease}, func(ctx context.Context, _ *wire.Record) ([]byte, error) {
		<-ctx.Done()
		return nil, context.Cause(ctx)
	})
	_, err := c.Submit(t.Context(), wire.Job{ID: "a", Queue: "q"})
	require.NoError(t, err)
	first := <-got
	require.Eventually(t, func() bool {
		j, err := c.Get(t.Context(), "a")
		require.NoError(t, err)
		return j.Until.After(first.Until.Add(2 * lease))
	}, time.Minute, 100*time.Millisecond)
	require.Empty(t, got, "nobody else has got it")
	require.NoError(t, c.Cancel(t.Context(), "a"))
}

func TestWorkerReportsAllInvalidFields(t *testing.T) {
	err := jobs.Worker{Options: jobs.Options{Addrs: []string{"h"}}, Parallel: -1, Lease: time.Millisecond}.Run(t.Context())
	for _, want := range []string{"Queue has 0 bytes", "Handle is required", "Parallel is -1", "Lease is 1ms"} {
		require.ErrorContains(t, err, want)
	}
}
