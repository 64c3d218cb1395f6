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
