package jobs_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Even if the job cannot be released, the worker must not confirm or fail a job that arrives after
// the stop timeout, because either would spend the job's last try.
func TestAJobLeasedAfterTheStopTimeoutKeepsItsLastTry(t *testing.T) {
	t.Parallel()
	leasing, overdue := make(chan struct{}), make(chan struct{})
	var leases atomic.Int32
	addr := fakeNode(t, func(q wire.Request) []byte {
		switch q := q.(type) {
		case wire.Hello:
			return wire.AppendWelcome(nil, wire.Welcome{Term: 1})
		case wire.LeaseOnce:
			j := wire.Record{Job: wire.Job{ID: "late", Queue: "q", Tries: 1}, State: wire.Running, Token: 1, Runs: 1}
			switch leases.Add(1) {
			case 1:
				j.ID = "first"
			case 2:
				close(leasing)
				<-overdue
			}
			return wire.AppendJobs(nil, []wire.Record{j})
		case wire.Snooze:
			return wire.AppendError(nil, wire.Refuse(wire.Unsupported, ""))
		case wire.Renew:
			assert.Equal(t, "first", q.ID, "confirmed")
		case wire.Finish:
			assert.Equal(t, "first", q.ID, "failed")
		}
		return wire.AppendOK(nil)
	})
	ctx, stop := context.WithCancel(t.Context())
	w := jobs.Worker{Options: jobs.Options{Addrs: []string{addr}, ReadTimeout: -1}, Queue: "q", Parallel: 2, StopTimeout: time.Millisecond}
	w.Handle = func(ctx context.Context, _ *jobs.Record) ([]byte, error) {
		<-leasing
		stop()
		<-ctx.Done()
		close(overdue)
		return nil, ctx.Err()
	}
	require.NoError(t, w.Run(ctx))
}

func TestAStoppingWorkerRunsTheJobOfTheLeaseInFlight(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var done atomic.Bool
	addr := fakeNode(t, func(q wire.Request) []byte {
		switch q := q.(type) {
		case wire.Hello:
			return wire.AppendWelcome(nil, wire.Welcome{Term: 1})
		case wire.LeaseOnce:
			stop()
			return wire.AppendJobs(nil, []wire.Record{{Job: wire.Job{ID: "a", Tries: 2}, Token: 1, Runs: 1}})
		case wire.Finish:
			done.Store(!q.Failed)
		}
		return wire.AppendOK(nil)
	})

	w := jobs.Worker{Options: jobs.Options{Addrs: []string{addr}}, Queue: "q", Handle: succeed}
	require.NoError(t, w.Run(ctx))
	require.True(t, done.Load())
}

func TestAStopTimeoutEndsAWorkerThatHasNoLeader(t *testing.T) {
	if testing.Short() {
		t.Skip("waits until the worker gives up")
	}
	t.Parallel()
	node := start(t, server.Options{})
	o := jobs.Options{Addrs: []string{node.Addr()}}
	submit(t, connect(t, o), jobs.Job{ID: "a", Queue: "q"})
	ctx, stop := context.WithCancel(t.Context())
	w := jobs.Worker{Options: o, Queue: "q", Parallel: 2, StopTimeout: time.Millisecond, Grace: time.Millisecond}
	w.Handle = func(ctx context.Context, _ *jobs.Record) ([]byte, error) {
		_ = node.Close()
		stop()
		<-ctx.Done()
		return nil, ctx.Err()
	}
	require.NoError(t, w.Run(ctx))
}
