package jobs_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func submit(t *testing.T, c *jobs.Client, all ...jobs.Job) {
	for _, j := range all {
		_, err := c.Submit(t.Context(), j)
		require.NoError(t, err)
	}
}

func single(t *testing.T) (jobs.Options, *jobs.Client) {
	t.Parallel()
	o := jobs.Options{Addrs: []string{start(t, server.Options{}).Addr()}}
	return o, connect(t, o)
}

func TestWorkerAlternatesQueuesDespiteLostCompletionReply(t *testing.T) {
	t.Parallel()
	o := lossy(t, "payload 3")
	c := connect(t, o)
	for i, name := range "aaabb" {
		submit(t, c, jobs.Job{ID: fmt.Sprint(i), Queue: string(name), Payload: fmt.Append(nil, "payload ", i)})
	}
	got := run(t, jobs.Worker{Options: o, Queues: []string{"a", "b"}}, func(context.Context, *jobs.Record) ([]byte, error) {
		return nil, nil
	})
	for _, id := range "03142" {
		j := <-got
		require.Equal(t, string(id), j.ID)
		require.Equal(t, 1, j.Runs)
	}
}

func TestHungHandlerTimesOutWithoutBlockingWorker(t *testing.T) {
	o, c := single(t)
	release := make(chan struct{})
	defer close(release)
	submit(t, c, jobs.Job{ID: "own", Queue: "q", Tries: 1, Timeout: time.Millisecond}, jobs.Job{ID: "worker's", Queue: "q", Tries: 1})
	w := jobs.Worker{Options: o, Queue: "q", Timeout: 20 * time.Millisecond, Grace: time.Millisecond}
	run(t, w, func(context.Context, *jobs.Record) ([]byte, error) {
		<-release
		return nil, nil
	})
	require.Equal(t, "run timed out after 1ms", string(ended(t, c, "own").Output))
	require.Equal(t, "run timed out after 20ms", string(ended(t, c, "worker's").Output))
}

func TestATimedOutRunFailsAndKeepsItsOutput(t *testing.T) {
	o, c := single(t)
	submit(t, c, jobs.Job{ID: "a", Queue: "q", Tries: 1})
	w := jobs.Worker{Options: o, Queue: "q", Timeout: time.Millisecond, Grace: time.Minute}
	run(t, w, func(ctx context.Context, _ *jobs.Record) ([]byte, error) {
		<-ctx.Done()
		return []byte("step 1\n"), nil
	})
	j := ended(t, c, "a")
	require.Equal(t, jobs.Failed, j.State)
	require.Equal(t, "step 1\nrun timed out after 1ms", string(j.Output))
}

func TestDoNotRetryFailsAJobUntilAnOperatorRetriesIt(t *testing.T) {
	o, c := single(t)
	require.NoError(t, c.Pause(t.Context(), "other"))
	submit(t, c, jobs.Job{ID: "a", Queue: "q"}, jobs.Job{ID: "b", Queue: "other"}, jobs.Job{ID: "c", Queue: "third"})
	got := run(t, jobs.Worker{Options: o, Queues: []string{"q", "other"}}, func(context.Context, *jobs.Record) ([]byte, error) {
		return nil, fmt.Errorf("bad address: %w", jobs.ErrDoNotRetry)
	})
	require.Equal(t, jobs.Failed, ended(t, c, "a").State)
	n, err := c.RetryAll(t.Context(), jobs.Filter{})
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Equal(t, 1, ended(t, c, "a").Runs)
	require.Len(t, got, 2)
	n, err = c.CancelAll(t.Context(), jobs.Filter{Queue: "other"})
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Equal(t, jobs.Canceled, ended(t, c, "b").State)
}

func TestResumeWakesAWaitingLease(t *testing.T) {
	o, c := single(t)
	require.NoError(t, c.Pause(t.Context(), "q"))
	o.Member = jobs.NewMember("scheduler")
	waiter, leased := connect(t, o), make(chan []jobs.Record, 1)
	stats, err := waiter.Stats(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{"q"}, stats.Paused)
	require.Equal(t, jobs.Retention{Done: wire.Keep, Failed: wire.KeepFailed}, stats.Retention)
	require.Equal(t, "scheduler", stats.Members[0].Info)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), 45*time.Second)
		defer cancel()
		q := jobs.Lease{Queue: "empty", Count: 1, For: time.Minute, Wait: time.Minute}
		got, _ := waiter.LeaseWith(ctx, q, jobs.LeaseOptions{Queues: []string{"q"}})
		leased <- got
	}()
	submit(t, c, jobs.Job{Queue: "q"})
	require.Empty(t, leased)
	require.NoError(t, c.Resume(t.Context(), "q"))
	require.Len(t, <-leased, 1)
}

func TestARetryWhoseReplyIsLostSucceeds(t *testing.T) {
	t.Parallel()
	c := connect(t, lossy(t, "+OK"))
	submit(t, c, jobs.Job{ID: "a", Queue: "q", Tries: 1})
	_, err := c.Lease(t.Context(), jobs.Lease{Queue: "q", Count: 1, For: time.Millisecond})
	require.NoError(t, err)
	ended(t, c, "a")
	require.NoError(t, c.Retry(t.Context(), "a"))
	require.ErrorIs(t, c.Retry(t.Context(), "a"), jobs.ErrEnded)
}

func TestListAndCancelAllReachAJobBehind100000Others(t *testing.T) {
	_, c := single(t)
	for _, err := range c.SubmitAll(t.Context(), func(yield func(jobs.Job) bool) {
		for i := 0; i <= 100_000 && yield(jobs.Job{ID: fmt.Sprint(i), Queue: "bulk"}); i++ {
		}
	}) {
		require.NoError(t, err)
	}
	submit(t, c, jobs.Job{ID: "a", Queue: "q"})
	leased, err := c.Lease(t.Context(), jobs.Lease{Queue: "q", Count: 1, For: time.Minute})
	require.NoError(t, err)
	require.NoError(t, c.Abort(t.Context(), &leased[0], nil))
	page, err := c.List(t.Context(), jobs.Query{State: jobs.Failed})
	require.NoError(t, err)
	require.Len(t, page.Jobs, 1)
	n, err := c.CancelAll(t.Context(), jobs.Filter{State: jobs.Failed})
	require.NoError(t, err)
	require.Equal(t, 1, n)
}

// Each step names the last job that existed at the first, so that later jobs are left alone.
func TestBulkStepsKeepTheBoundOfTheFirst(t *testing.T) {
	t.Parallel()
	const last = 3
	addr := fakeNode(t, func(q wire.Request) []byte {
		step, ok := q.(wire.Bulk)
		if !ok {
			return wire.AppendWelcome(nil, wire.Welcome{Term: 1})
		}
		if step.After > 0 {
			assert.EqualValues(t, last, step.Last)
		}
		return wire.AppendProgress(nil, wire.Progress{Changed: 1, Next: (step.After + 1) % last, Last: last})
	})

	c := connect(t, jobs.Options{Addrs: []string{addr}})
	for _, bulk := range []func(context.Context, jobs.Filter) (int, error){c.CancelAll, c.RetryAll} {
		changed, err := bulk(t.Context(), jobs.Filter{Queue: "q"})
		require.NoError(t, err)
		require.Equal(t, last, changed)
	}
}
