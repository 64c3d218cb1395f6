package jobs_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
)

func get(t *testing.T, c *jobs.Client, id string) *jobs.Record {
	j, err := c.Get(t.Context(), id)
	require.NoError(t, err)
	return j
}

func leaseOne(t *testing.T, c *jobs.Client) *jobs.Record {
	leased, err := c.Lease(t.Context(), jobs.Lease{Queue: "q", Worker: "w", Count: 1, For: time.Hour})
	require.NoError(t, err)
	require.Len(t, leased, 1)
	return &leased[0]
}

func TestHandlerSnoozeAndRetryAfterSetDueTime(t *testing.T) {
	o, c := single(t)
	submit(t, c, jobs.Job{ID: "a", Queue: "q", Tries: 2, Backoff: time.Millisecond})
	results := make(chan error, 3)
	results <- fmt.Errorf("not yet: %w", jobs.Snooze(time.Hour))
	results <- jobs.RetryAfter(48*time.Hour, errors.New("quota"))
	results <- nil
	got := run(t, jobs.Worker{Options: o, Queue: "q"}, func(context.Context, *jobs.Record) ([]byte, error) { return nil, <-results })
	for runs, delay := range []time.Duration{time.Hour, 48 * time.Hour} {
		require.Equal(t, 1, (<-got).Runs)
		require.Eventually(t, func() bool { return get(t, c, "a").State == jobs.Waiting }, time.Minute, time.Millisecond)
		j := get(t, c, "a")
		require.Equal(t, runs, j.Runs)
		require.Len(t, j.Errors, runs)
		require.WithinRange(t, j.Due.Add(-delay), j.Started, time.Now())
		require.NoError(t, c.Reschedule(t.Context(), "a", time.Time{}))
	}
	j := ended(t, c, "a")
	require.Equal(t, jobs.Done, j.State)
	require.Equal(t, "quota", string(j.Errors[0].Output))
	require.True(t, slices.IsSortedFunc([]time.Time{j.Submitted, j.Errors[0].At, j.Started, j.Ended}, time.Time.Compare))
	require.NotZero(t, j.Submitted)
	require.ErrorIs(t, c.Reschedule(t.Context(), "a", time.Now()), jobs.ErrEnded)
	require.ErrorIs(t, c.Reschedule(t.Context(), "b", time.Now()), jobs.ErrNotFound)
}

func TestStopTimeoutReleasesJobsWithoutSpendingTries(t *testing.T) {
	o, c := single(t)
	type key struct{}
	release := make(chan struct{})
	defer close(release)
	for id, test := range map[string]struct {
		grace time.Duration
		want  jobs.State
	}{
		"obeys":    {time.Hour, jobs.Waiting},
		"hangs":    {time.Millisecond, jobs.Waiting},
		"succeeds": {time.Hour, jobs.Done},
		"gives up": {time.Hour, jobs.Failed},
		"retries":  {time.Hour, jobs.Failed}, // it spends the only try
	} {
		submit(t, c, jobs.Job{ID: id, Queue: id, Tries: 1})
		ctx, stop := context.WithCancel(context.WithValue(t.Context(), key{}, "value"))
		seen := make(chan string, 1)
		w := jobs.Worker{Options: o, Queue: id, StopTimeout: time.Millisecond, Grace: test.grace}
		w.Handle = func(ctx context.Context, _ *jobs.Record) ([]byte, error) {
			stop()
			<-ctx.Done()
			seen <- fmt.Sprint(ctx.Value(key{}), ", ", context.Cause(ctx))
			switch id {
			case "succeeds":
				return nil, nil
			case "gives up":
				return nil, jobs.ErrDoNotRetry
			case "retries":
				return nil, jobs.RetryAfter(time.Hour, errors.New("later"))
			case "hangs":
				<-release
			}
			return nil, ctx.Err()
		}
		require.NoError(t, w.Run(ctx))
		require.Equal(t, "value, "+jobs.ErrStopped.Error(), <-seen)
		j := get(t, c, id)
		require.Equal(t, test.want, j.State, id)
		require.Equal(t, test.want == jobs.Waiting, j.Runs == 0, id)
		require.Equal(t, test.want == jobs.Failed, len(j.Errors) > 0, id)
	}
}

func TestStopWithoutTimeoutDoesNotCancelHandler(t *testing.T) {
	o, c := single(t)
	submit(t, c, jobs.Job{ID: "a", Queue: "q"})
	type key struct{}
	ctx, stop := context.WithCancel(context.WithValue(t.Context(), key{}, "value"))
	require.NoError(t, jobs.Worker{Options: o, Queue: "q", Handle: func(ctx context.Context, _ *jobs.Record) ([]byte, error) {
		stop()
		return fmt.Append(nil, ctx.Value(key{})), ctx.Err()
	}}.Run(ctx))
	require.Equal(t, "value", string(get(t, c, "a").Output))
}

func TestOnlyASnoozeMatchesErrSnoozed(t *testing.T) {
	require.ErrorIs(t, fmt.Errorf("limited: %w", jobs.Snooze(time.Minute)), jobs.ErrSnoozed)
	require.NotErrorIs(t, jobs.RetryAfter(time.Minute, nil), jobs.ErrSnoozed)
}

func TestReplayedSnoozeRefundsOnlyOneTry(t *testing.T) {
	t.Parallel()
	c := connect(t, lossy(t, "+OK"))
	submit(t, c, jobs.Job{ID: "a", Queue: "q", Tries: 1})
	require.NoError(t, c.Release(t.Context(), leaseOne(t, c)))
	require.Equal(t, 1, leaseOne(t, c).Runs)
}

func TestLimitsHoldAcrossWorkers(t *testing.T) {
	o, c := single(t)
	const count, rate = 30, 50
	limits := jobs.QueueLimits{Running: 2, Rate: rate}
	require.NoError(t, c.SetLimits(t.Context(), "q", limits))
	require.ErrorIs(t, c.SetLimits(t.Context(), "q", jobs.QueueLimits{Rate: -1}), jobs.ErrInvalid)
	stats, err := c.Stats(t.Context())
	require.NoError(t, err)
	require.Equal(t, []jobs.QueueStats{{Name: "q", Limits: limits}}, stats.Queues)
	var running atomic.Int32
	for _, others := range [][]string{nil, {"other"}} {
		run(t, jobs.Worker{Options: o, Queue: "q", Queues: others, Parallel: 4, Lease: time.Hour}, func(ctx context.Context, _ *jobs.Record) ([]byte, error) {
			defer running.Add(-1)
			if running.Add(1) > 2 {
				return nil, jobs.ErrDoNotRetry
			}
			_, err := c.BriefStats(ctx)
			return nil, err
		})
	}
	for i := range count {
		submit(t, c, jobs.Job{ID: fmt.Sprint(i), Queue: "q"})
	}
	first, last := ended(t, c, "0"), ended(t, c, fmt.Sprint(count-1))
	require.GreaterOrEqual(t, last.Started.Sub(first.Started), (count-1)*time.Second/rate-100*time.Millisecond)
	for i := range count {
		require.Equal(t, jobs.Done, ended(t, c, fmt.Sprint(i)).State)
	}
}

func TestACanceledIDIsReportedAndReplacedOnce(t *testing.T) {
	_, c := single(t)
	ctx, job := t.Context(), jobs.Job{ID: "a", Queue: "q", Payload: []byte("old")}
	submit(t, c, job)
	_, err := c.Replace(ctx, job)
	require.ErrorIs(t, err, jobs.ErrConflict)
	old, once := leaseOne(t, c), c.WithRequestID("request")
	require.NoError(t, once.Cancel(ctx, "a"))
	s, err := c.Submit(ctx, job)
	require.NoError(t, err)
	require.Equal(t, jobs.Canceled, s.State)

	job.Payload = []byte("new")
	first, err := once.Replace(ctx, job)
	require.NoError(t, err)
	require.Equal(t, jobs.Waiting, first.State)
	require.NoError(t, once.Cancel(ctx, "a"), "a repeat spares the replacement")
	require.ErrorIs(t, c.Done(ctx, old, nil), jobs.ErrStale)
	j := leaseOne(t, c)
	require.Equal(t, "new", string(j.Payload))
	require.NoError(t, c.Done(ctx, j, nil))
	again, err := once.Replace(ctx, job)
	require.NoError(t, err)
	require.True(t, again.Known)
	require.Equal(t, first.Index, again.Index)
	require.Equal(t, jobs.Done, again.State)
}

func TestACallWithARequestIDIsSafeToRepeat(t *testing.T) {
	_, c := single(t)
	ctx, once := t.Context(), c.WithRequestID("request")
	submit(t, c, jobs.Job{ID: "a", Queue: "q"})
	require.NoError(t, c.Abort(ctx, leaseOne(t, c), nil))
	for _, call := range []func(){
		func() { require.NoError(t, once.Retry(ctx, "a")) },
		func() {
			n, err := once.RetryAll(ctx, jobs.Filter{})
			require.NoError(t, err)
			require.Equal(t, 1, n)
		},
	} {
		call()
		require.NoError(t, c.Abort(ctx, leaseOne(t, c), nil))
		call()
		require.Equal(t, jobs.Failed, get(t, c, "a").State)
	}
	require.ErrorIs(t, once.Retry(ctx, "b"), jobs.ErrNotFound, "another target is another request")

	// Each of these filters selects one job, and differs from an earlier call in one respect.
	submit(t, c, jobs.Job{ID: "b", Queue: "q"})
	submit(t, c, jobs.Job{ID: "c", Queue: "r"})
	submit(t, c, jobs.Job{ID: "d", Queue: "s"})
	for i, f := range []jobs.Filter{{Queue: "q", State: jobs.Failed}, {Queue: "q", State: jobs.Waiting}, {Queue: "r", State: jobs.Waiting}, {}} {
		_, err := once.CancelAll(ctx, f)
		require.NoError(t, err)
		require.Equal(t, jobs.Canceled, get(t, c, "abcd"[i:i+1]).State, f)
	}
}

func TestWaitSurvivesAFailoverAndBlocksNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	t.Parallel()
	nodes, addrs := testnode.StartCluster(t, 3)
	waiter, c := connect(t, jobs.Options{Addrs: addrs, MaxOutage: -1, FailFast: true}), connect(t, jobs.Options{Addrs: addrs, MaxOutage: -1})
	const count = 600 // more than the number of pushes that a connection can buffer
	for _, err := range c.SubmitAll(t.Context(), func(yield func(jobs.Job) bool) {
		for i := 0; i < count && yield(jobs.Job{ID: fmt.Sprint(i), Queue: "q"}); i++ {
		}
	}) {
		require.NoError(t, err)
	}
	states := make(chan string, count)
	for i := range count {
		go func() {
			if j, err := waiter.Wait(t.Context(), fmt.Sprint(i)); err != nil {
				states <- err.Error()
			} else {
				states <- string(j.State) + string(j.Output)
			}
		}()
	}
	require.Eventually(t, func() bool { _, err := waiter.Get(t.Context(), "0"); return err == nil }, time.Minute, time.Millisecond)
	require.NoError(t, c.Done(t.Context(), leaseOne(t, c), []byte(": 42")))
	require.Equal(t, "done: 42", <-states)
	stats, err := c.Stats(t.Context())
	require.NoError(t, err)
	require.NoError(t, nodes[slices.Index(addrs, stats.Node)].Close())
	_, err = c.CancelAll(t.Context(), jobs.Filter{Queue: "q"})
	require.NoError(t, err)
	for range count - 1 {
		require.Equal(t, "canceled", <-states)
	}
}

func TestWaitFailsOnCancelCloseOrOutage(t *testing.T) {
	t.Parallel()
	node := start(t, server.Options{})
	o := jobs.Options{Addrs: []string{node.Addr()}}
	c, closing := connect(t, o), connect(t, o)
	submit(t, c, jobs.Job{ID: "a", Queue: "q"})
	_, err := c.Wait(t.Context(), "unknown")
	require.ErrorIs(t, err, jobs.ErrNotFound)
	o.MaxOutage = 100 * time.Millisecond
	ctx, cancel := context.WithCancel(t.Context())
	errs := make(chan error)
	wait := func(ctx context.Context, c *jobs.Client) {
		_, err := c.Wait(ctx, "a")
		errs <- err
	}
	go wait(ctx, c)
	go wait(t.Context(), closing)
	get(t, closing, "a")
	cancel()
	require.ErrorIs(t, <-errs, context.Canceled)
	require.NoError(t, closing.Close())
	require.Error(t, <-errs)
	go wait(t.Context(), connect(t, o))
	get(t, c, "a")
	require.NoError(t, node.Close())
	require.Error(t, <-errs)
}
