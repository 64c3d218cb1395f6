package server

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/internal/membudget/pooltest"
	"github.com/fdengine/fullduplex/jobs/internal/room"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestOnlyLargeRequestsAndRepliesWaitForMemory(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	c, other := dialLeader(t, s), dial(t, s)
	large := wire.Job{ID: "large", Queue: "large", Payload: bytes.Repeat([]byte("x"), wire.MaxPayload)}
	for i, step := range []struct {
		pool    *membudget.Pool
		request wire.Request
	}{
		{s.frames, wire.Submit{Job: large}},
		{s.replies, wire.Get{ID: "large"}},
		{s.replies, wire.List{Full: true}},
		{s.replies, wire.Lease{Queue: "large", Count: 1, For: time.Hour}},
	} {
		awaitWaiter, release := pooltest.Occupy(t, step.pool)
		go func() { _, _ = c.Write(step.request.Append(nil)) }()
		awaitWaiter()

		id := fmt.Sprint(i)
		other.do(testSubmit(id))
		require.Contains(t, string(other.do(wire.Lease{Queue: "q", Count: 9, For: time.Hour})), "payload of "+id)
		require.Contains(t, string(other.do(wire.Get{ID: id})), "running")
		require.Contains(t, string(other.do(wire.List{Queue: "q", Full: true})), "payload of "+id)

		release()
		reply := c.next()
		require.True(t, reply[0] == ':' || bytes.Contains(reply, large.Payload), "%.80s", reply)
		pooltest.AwaitEmpty(t, step.pool)
	}
}

func TestTheFrameLimitCountsAllArguments(t *testing.T) {
	t.Parallel()
	c := dialLeader(t, start(t, Options{}))
	_, err := fmt.Fprintf(c, "*3\r\n$3\r\nGET\r\n$%d\r\n%s\r\n$%d\r\n", 2<<20, make([]byte, 2<<20), 15<<20)
	require.NoError(t, err)
	require.ErrorContains(t, wire.ReadOK(c.next()), "the request has more than")
}

// limited is a request with the ROOM prefix.
type limited struct {
	bytes int
	q     wire.Request
}

func (l limited) Append(dst []byte) []byte { return room.Limit{Bytes: l.bytes}.Append(dst, l.q) }

func TestRoomReportsTheSizeAndLeasesNothing(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	c := dialLeader(t, s)
	c.do(wire.Submit{Job: wire.Job{ID: "a", Queue: "q", Payload: make([]byte, 200_000)}})
	for _, q := range []wire.Request{wire.Get{ID: "a"}, wire.Lease{Queue: "q", Count: 5, For: time.Hour}} {
		need := room.Needed(wire.ReadOK(c.do(limited{1000, q})))
		require.InDelta(t, 200_000, need, 1000)
		_, release := pooltest.Occupy(t, s.replies)
		require.Equal(t, need, room.Needed(wire.ReadOK(c.do(limited{need, q}))))
		release()
		require.InDelta(t, need-500, len(c.do(limited{need, q})), 500)
	}
	for _, q := range []limited{{1000, testSubmit("b")}, {1000, limited{1000, wire.Get{ID: "a"}}}} {
		require.ErrorIs(t, wire.ReadOK(c.do(q)), wire.Invalid)
	}
}

// A large job can become ready between the leader's check of a LEASE and its commit.
func TestRoomHoldsWhileLargeJobsArrive(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	c, submitter := dialLeader(t, s), dial(t, s)
	for i := range 30 {
		submitter.do(testSubmit(fmt.Sprint("small", i)))
		submitter.send(wire.Submit{Job: wire.Job{ID: fmt.Sprint(i), Queue: "q", Priority: 1, Payload: make([]byte, 5000)}})
		for n := range 2 {
			q := limited{1000, wire.LeaseOnce{Lease: wire.Lease{Queue: "q", Count: 1, For: time.Hour, Wait: wire.MaxWait}, ID: fmt.Sprint(i, n)}}
			reply := c.do(q)
			for ; room.Needed(wire.ReadOK(reply)) > 0; reply = c.do(q) {
				q.bytes = room.Needed(wire.ReadOK(reply))
			}
			require.LessOrEqual(t, len(reply), q.bytes)
			leased, err := wire.ReadJobs(reply)
			require.NoError(t, err)
			require.Len(t, leased, 1)
			require.Equal(t, 1, leased[0].Runs)
		}
		submitter.next()
	}
}

func TestLeaseThatWaitsForMemoryTakesNoWakeup(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	c := dialLeader(t, s)
	both := dial(t, s)
	small := dial(t, s)
	c.do(wire.Submit{Job: wire.Job{ID: "large", Queue: "large", Payload: make([]byte, 200_000)}})
	awaitWaiter, _ := pooltest.Occupy(t, s.replies)
	q := wire.Lease{Queue: "q", Count: 2, For: time.Hour, Wait: wire.MaxWait}
	both.send(wire.LeaseNext{LeaseOnce: wire.LeaseOnce{Lease: q}, Queues: []string{"large"}})
	awaitWaiter()
	small.send(q)
	c.do(testSubmit("a"))
	require.Contains(t, string(small.next()), "payload of a")
}
