package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestAWriteDoesNotOvertakeAReadOrALease(t *testing.T) {
	t.Parallel()
	c := dialLeader(t, start(t, Options{}))
	for i := range 20 {
		id, lease := fmt.Sprint(i), wire.Lease{Queue: "q", Count: 1, For: time.Minute, Wait: 10 * time.Millisecond}
		c.send(lease, wire.Get{ID: id}, testSubmit(id), lease, wire.Cancel{ID: id})
		require.Equal(t, "*0\r\n", string(c.next()))
		require.Equal(t, "$-1\r\n", string(c.next()))
		c.next()
		leased, err := wire.ReadJobs(c.next())
		require.NoError(t, err)
		require.Len(t, leased, 1)
		require.NoError(t, wire.ReadOK(c.next()))
	}
}

// A write waits for the earlier reads of the job that it names, or for all if it names none.
func TestEveryWriteNamesItsJob(t *testing.T) {
	finish := wire.Finish{ID: "a"}
	for want, all := range map[string][]wire.Request{
		"a": {
			testSubmit("a"), finish, wire.Renew{ID: "a"}, wire.Abort{ID: "a"}, wire.Snooze{ID: "a"}, wire.FailAfter{ID: "a"},
			wire.Cancel{ID: "a"}, wire.CancelOnce{ID: "a", RequestID: "x"}, wire.Retry{ID: "a"}, wire.RetryOnce{ID: "a", RequestID: "x"},
			wire.Reschedule{ID: "a", RequestID: "x"}, wire.WithReason{Request: finish},
		},
		"": {
			wire.LeaseNext{Finish: &finish}, wire.WithReason{Request: wire.LeaseNext{Finish: &finish}},
			wire.Pause{}, wire.Retain{}, wire.Bulk{}, wire.Limit{}, wire.SetLimits{},
		},
	} {
		for _, q := range all {
			id, ok := writes(q)
			require.True(t, ok, "%T", q)
			require.Equal(t, want, id, "%T", q)
		}
	}
}

// A leader whose handover fails resumes in the same term. Later requests on a connection must then
// not overtake one that it has refused.
func TestARefusalUnbindsTheConnection(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	dialLeader(t, s)
	lease := wire.Lease{Queue: "q", Count: 1, For: time.Minute}
	for _, q := range []wire.Request{testSubmit("a"), wire.Cancel{ID: "a"}, wire.Get{ID: "a"}, lease} {
		c := newConn(s, nil)
		c.mu.term = s.node.Term() + 1 // a term in which the node does not serve now
		c.dispatch(q.Append(nil))
		c.flush()

		require.ErrorIs(t, wire.ReadOK((<-c.replies).append(nil)), wire.NotReady, "%T", q)
		require.Equal(t, never, c.boundTerm(false), "%T", q)
	}
}

func TestARetriedLeaseSupersedesTheOneThatStillWaits(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	abandoned, retry := dialLeader(t, s), dialLeader(t, s)
	q := wire.LeaseOnce{Lease: wire.Lease{Queue: "q", Count: 1, For: time.Minute, Wait: time.Minute}, ID: "x"}
	abandoned.send(q)
	require.Eventually(t, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.mu.waiting) == 1
	}, time.Minute, time.Millisecond)
	retry.send(q)
	require.Equal(t, "*0\r\n", string(abandoned.next()))
	abandoned.do(testSubmit("a"))
	require.Contains(t, string(retry.next()), "payload of a")
}
