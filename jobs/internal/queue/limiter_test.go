package queue

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

func limited(t *testing.T, jobs int, l wire.QueueLimits) *rig {
	r := newRig(t)
	require.NoError(t, r.do(wire.Limit{Queue: "q", QueueLimits: l}))
	for i := range jobs {
		require.NoError(t, r.submit(wire.Job{ID: fmt.Sprint(i), Queue: "q", Tries: 1}))
	}
	return r
}

func TestLeaseSkipsLimitedQueueUntilSlotIsFree(t *testing.T) {
	r := limited(t, 3, wire.QueueLimits{Running: 1})
	require.NoError(t, r.submit(wire.Job{ID: "other", Queue: "r"}))
	both := wire.LeaseNext{Queues: []string{"r"}}
	first := r.leaseNext("a", both)[0]
	require.Equal(t, "other", r.leaseNext("b", both)[0].ID)
	require.Empty(t, r.leaseNext("c", both))
	both.Finish = &wire.Finish{ID: first.ID, Token: first.Token}
	require.Equal(t, "1", r.leaseNext("d", both)[0].ID)
}

func TestALostLeaseReplyNeitherExceedsTheLimitNorSpendsATry(t *testing.T) {
	r := limited(t, 2, wire.QueueLimits{Running: 1})
	r.leaseNext("lost", wire.LeaseNext{})
	r.pass(time.Minute)
	second := r.lease("w")
	require.Empty(t, r.leaseNext("lost", wire.LeaseNext{}))
	require.NoError(t, r.do(wire.Finish{ID: second.ID, Token: second.Token}))
	again := r.lease("w")
	require.Equal(t, "0", again.ID)
	require.Equal(t, 1, again.Runs)
}

// The test simulates workers that lease on every event, and a leader that checks every 50 ms
// whether the state is overdue and then applies an empty entry.
func TestARateIsReachedAndNotExceeded(t *testing.T) {
	for _, rate := range []float64{0.5, 7, 90} {
		r, started := limited(t, 5+int(11*rate), wire.QueueLimits{Rate: rate}), 0
		for tick := range 200 {
			if len(r.Events()) > 0 {
				for r.lease("w").ID != "" {
					started++
				}
			}
			if tick == 100 {
				r.restart()
				r.pass(-time.Hour)
			}
			r.at = r.at.Add(50 * time.Millisecond)
			if r.Overdue(r.at) {
				r.apply()
			}
		}
		require.InDelta(t, 10*rate, started, 1+rate/10)
	}
}

func TestTheNumberOfLimitedQueuesIsBounded(t *testing.T) {
	r, one := newRig(t), wire.QueueLimits{Running: 1}
	for i := range maxLimited {
		r.apply(wire.Limit{Queue: fmt.Sprint(i), QueueLimits: one})
	}
	require.ErrorIs(t, r.do(wire.Limit{Queue: "q", QueueLimits: one}), wire.Full)
	require.NoError(t, r.do(wire.Limit{Queue: "0"}))
	require.NoError(t, r.do(wire.Limit{Queue: "q", QueueLimits: one}))
}
