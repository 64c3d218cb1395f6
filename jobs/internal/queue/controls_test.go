package queue

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/rules"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func (r *rig) restart() { r.State = saved(r.t, r.State) }

func (r *rig) leaseNext(id string, q wire.LeaseNext) []wire.Record {
	q.ID, q.Lease = id, wire.Lease{Queue: "q", Count: 1, For: time.Minute}
	jobs, err := wire.ReadJobs(r.apply(q))
	require.NoError(r.t, err)
	return jobs
}

func (r *rig) abortNext() {
	j := r.lease("w")
	require.NoError(r.t, r.do(wire.Abort{ID: j.ID, Token: j.Token}))
}

func TestACompletionWithALeaseIsIdempotent(t *testing.T) {
	r := newRig(t)
	for _, id := range []string{"a", "b", "c"} {
		require.NoError(t, r.submit(testJob(id)))
	}
	q := wire.LeaseNext{Finish: &wire.Finish{ID: "a", Token: r.lease("w").Token, Output: []byte("42")}}
	next := r.leaseNext("x", q)
	require.Equal(t, "payload of b", string(next[0].Payload))
	r.restart()
	require.Equal(t, next, r.leaseNext("x", q))
	require.Equal(t, "42", string(r.Get("a").Output))

	q.Lease, q.Finish.Token = wire.Lease{Queue: "q", Count: 1, For: time.Minute}, 999
	require.ErrorIs(t, r.do(q), wire.Stale)
	require.Equal(t, wire.Waiting, r.Get("c").State)
}

// The repeat gets its job although the token of its completion has become stale.
func TestARepeatedCompletionWithALeaseOutlastsTheNextRun(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.submit(testJob("a")))
	require.NoError(t, r.submit(testJob("b")))
	q := wire.LeaseNext{Finish: &wire.Finish{ID: "a", Token: r.lease("w").Token, Failed: true}}
	lost := r.leaseNext("x", q)
	require.Equal(t, "b", lost[0].ID)

	r.pass(2 * time.Second)
	require.NoError(t, r.do(wire.Finish{ID: "a", Token: r.lease("other").Token}))
	require.Equal(t, lost[0].Token, r.leaseNext("x", q)[0].Token)
}

func TestMultiQueueLeaseIsRoundRobinRegardlessOfPriority(t *testing.T) {
	r := newRig(t)
	for i, name := range "qqqqrrs" {
		require.NoError(t, r.submit(wire.Job{ID: fmt.Sprint(i), Queue: string(name), Priority: -i}))
	}
	order := ""
	for range 7 {
		order += r.leaseNext("", wire.LeaseNext{Queues: []string{"r", "absent", "s"}})[0].Queue
		r.restart()
	}
	require.Equal(t, "qrsqrqq", order)
}

func TestRenewalsDoNotOutlastTheShorterTimeout(t *testing.T) {
	const limit = 90 * time.Second
	for _, c := range []struct{ job, lease time.Duration }{{limit, 0}, {0, limit}, {limit, time.Hour}, {time.Hour, limit}} {
		r := newRig(t)
		require.NoError(t, r.submit(wire.Job{ID: "a", Queue: "q", Tries: 2, Timeout: c.job}))
		for _, want := range []wire.State{wire.Waiting, wire.Failed} {
			token := r.leaseNext(string(want), wire.LeaseNext{Timeout: c.lease})[0].Token
			renew := wire.Renew{ID: "a", Token: token, For: time.Hour}
			for range 2 {
				r.pass(limit / 2)
				require.NoError(t, r.do(renew))
				r.restart()
			}
			r.pass(time.Second)
			require.ErrorIs(t, r.do(renew), wire.Stale)
			require.ErrorIs(t, r.do(wire.Finish{ID: "a", Token: token}), wire.Stale)
			require.Equal(t, want, r.Get("a").State)
			require.Equal(t, "run timed out after 1m30s", string(r.Get("a").Output))
			require.Empty(t, r.lease("w").ID, "the backoff applies")
			r.pass(time.Second)
		}
	}
}

func TestATimeoutCountsNeitherOutagesNorUnconfirmedTries(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.submit(wire.Job{ID: "a", Queue: "q", Tries: 1, Timeout: 30 * time.Second}))
	j := r.leaseNext("x", wire.LeaseNext{LeaseOnce: wire.LeaseOnce{Confirm: true}})[0]
	r.pass(time.Hour)
	renew := wire.Renew{ID: "a", Token: j.Token, For: time.Hour}
	require.NoError(t, r.do(renew))
	r.at = r.at.Add(time.Hour)
	_, err := r.Apply(nil, Header{Now: r.at, Version: rules.Newest, Resume: true}.Append(nil))
	require.NoError(t, err)
	r.pass(30 * time.Second)
	require.NoError(t, r.do(renew))
	r.pass(time.Second)
	require.Equal(t, wire.Failed, r.Get("a").State)
}

func TestAGracePeriodSurvivesARestartAndThenEnds(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.submit(wire.Job{ID: "a", Queue: "q", Tries: 1, Timeout: 30 * time.Second}))
	j := r.leaseNext("x", wire.LeaseNext{LeaseOnce: wire.LeaseOnce{Confirm: true}, Grace: 20 * time.Second})[0]
	r.restart()
	require.NoError(t, r.do(wire.Renew{ID: "a", Token: j.Token, For: time.Hour}))
	r.pass(50 * time.Second)
	require.Equal(t, wire.Running, r.Get("a").State)
	r.pass(time.Second)
	require.Equal(t, wire.Failed, r.Get("a").State)
}

func TestAReplayedControlDoesNotUndoLaterChanges(t *testing.T) {
	r := newRig(t)
	pause, retry := wire.Pause{Queue: "q", RequestID: "p"}, wire.RetryOnce{ID: "a", RequestID: "r"}
	require.NoError(t, r.do(pause))
	r.restart()
	require.Equal(t, []wire.Queue{{Name: "q"}}, r.Queues())
	require.NoError(t, r.submit(testJob("a")))
	require.Empty(t, r.lease("w").ID)
	require.Empty(t, r.Events())
	require.NoError(t, r.do(wire.Pause{Queue: "q", Resume: true}))
	require.Equal(t, []wire.Event{{Kind: wire.Work, Queue: "q"}}, r.Events())
	require.NoError(t, r.do(pause))

	r.abortNext()
	require.NoError(t, r.do(retry))
	r.abortNext()
	r.restart()
	require.NoError(t, r.do(retry))
	require.Equal(t, wire.Failed, r.Get("a").State)
}

func TestBulkRetryTerminatesWhileJobsKeepFailing(t *testing.T) {
	r := newRig(t)
	fail := func(id string) {
		require.NoError(t, r.submit(testJob(id)))
		for r.Ready("q") {
			r.abortNext()
		}
	}
	for i := range 1200 {
		fail(fmt.Sprint(i))
	}
	var q wire.Bulk
	for _, want := range []int{1000, 200} {
		q.RequestID = fmt.Sprint("step", want)
		reply := r.apply(q)
		fail(q.RequestID)
		require.Equal(t, reply, r.apply(q))
		require.False(t, r.Ready("q"))
		p, err := wire.ReadProgress(reply)
		require.NoError(t, err)
		require.Equal(t, want, p.Changed)
		q.After, q.Last = p.Next, p.Last
	}
	require.Zero(t, q.After)
}

func TestRetentionAppliesToEndedJobsAndKeepsDeduplication(t *testing.T) {
	r := newRig(t)
	require.NoError(t, r.submit(testJob("failed")))
	r.abortNext()
	require.NoError(t, r.submit(testJob("before")))
	require.NoError(t, r.do(wire.Cancel{ID: "before"}))
	require.NoError(t, r.do(wire.Retain{Retention: wire.Retention{Done: 24 * time.Hour}}))
	require.NoError(t, r.do(wire.Retain{Retention: wire.Retention{Failed: time.Hour}}))
	r.restart()
	require.NoError(t, r.submit(testJob("after")))
	require.NoError(t, r.do(wire.Cancel{ID: "after"}))
	r.pass(23 * time.Hour)
	require.Nil(t, r.Get("failed"))
	require.Equal(t, 2, r.Len())

	late := wire.Submit{Job: testJob("before"), Since: r.at}
	require.ErrorIs(t, r.do(late), wire.Exists)
	r.pass(time.Hour)
	require.Zero(t, r.Len())
	require.ErrorIs(t, r.do(late), wire.Expired, "the retry of a submit whose EXISTS was lost")
	r.apply(wire.Submit{Job: testJob("new"), Since: r.at.Add(-time.Minute)})
	require.NotNil(t, r.Get("new"))
}

func TestStoredRepliesAreBoundedAndSurviveALargeSnapshot(t *testing.T) {
	r := newRig(t)
	pause := func(i int) wire.Pause { return wire.Pause{Queue: "q", RequestID: fmt.Sprintf("%040d", i)} }
	var pauses []wire.Request
	for i := range maxReceipts {
		pauses = append(pauses, pause(i))
	}
	r.apply(pauses...)
	r.apply(pause(maxReceipts))
	r.restart()
	r.apply(wire.Pause{Queue: "q", Resume: true}, pause(1), pause(maxReceipts))
	require.Empty(t, r.Paused())
	r.apply(pause(0))
	require.Equal(t, []string{"q"}, r.Paused())
}
