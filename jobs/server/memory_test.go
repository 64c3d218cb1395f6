package server

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func hasRoom(pool *membudget.Pool, size int) bool {
	share := pool.NewShare()
	defer share.Release()
	return share.TrySet(size)
}

func TestOnlyLargeRequestsAndRepliesWaitForMemory(t *testing.T) {
	t.Parallel()
	const probe = membudget.Small + 1
	s := start(t, Options{})
	c, other := dialLeader(t, s), dial(t, s)
	large := wire.Job{ID: "large", Queue: "large", Payload: bytes.Repeat([]byte("x"), wire.MaxPayload)}
	for i, step := range []struct {
		pool    *membudget.Pool
		total   int
		request wire.Request
	}{
		{s.frames, frameTotal, wire.Submit{Job: large}},
		{s.replies, replyTotal, wire.Get{ID: "large"}},
		{s.replies, replyTotal, wire.List{Full: true}},
		{s.replies, replyTotal, wire.Lease{Queue: "large", Count: 1, For: time.Hour}},
	} {
		taken := step.pool.NewShare()
		taken.Set(step.total - probe)
		go func() { _, _ = c.Write(step.request.Append(nil)) }()
		require.Eventually(t, func() bool { return !hasRoom(step.pool, probe) }, time.Minute, time.Millisecond)

		id := fmt.Sprint(i)
		other.do(testSubmit(id))
		require.Contains(t, string(other.do(wire.Lease{Queue: "q", Count: 9, For: time.Hour})), "payload of "+id)
		require.Contains(t, string(other.do(wire.Get{ID: id})), "running")

		taken.Release()
		reply := c.next()
		require.True(t, reply[0] == ':' || bytes.Contains(reply, large.Payload), "%.80s", reply)
		require.Eventually(t, func() bool { return hasRoom(step.pool, step.total) }, time.Minute, time.Millisecond)
	}
}

func TestTheFrameLimitCountsAllArguments(t *testing.T) {
	t.Parallel()
	c := dialLeader(t, start(t, Options{}))
	_, err := fmt.Fprintf(c, "*3\r\n$3\r\nGET\r\n$%d\r\n%s\r\n$%d\r\n", 2<<20, make([]byte, 2<<20), 15<<20)
	require.NoError(t, err)
	require.ErrorContains(t, wire.ReadOK(c.next()), "the request has more than")
}
