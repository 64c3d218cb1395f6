package server

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/admission"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestMemberIsListedAndReceivesWorkAndEndEvents(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	other := dialLeader(t, s)
	require.ErrorIs(t, wire.ReadOK(other.do(wire.Heartbeat{})), wire.NotJoined)

	m := dial(t, s)
	require.NoError(t, wire.ReadOK(m.do(wire.Join{Member: wire.Member{Name: "w1", Info: "host=a", Work: []string{"q"}, Ends: []string{"q"}}})))
	require.NoError(t, wire.ReadOK(m.do(wire.Heartbeat{})))
	stats, err := wire.ReadStats(other.do(wire.GetStats{}))
	require.NoError(t, err)
	require.Len(t, stats.Members, 1)
	require.Equal(t, "host=a", stats.Members[0].Info)

	other.do(testSubmit("a"))
	jobs, err := wire.ReadJobs(other.do(wire.Lease{Queue: "q", Count: 1, For: time.Minute}))
	require.NoError(t, err)
	other.do(wire.Finish{ID: "a", Token: jobs[0].Token, Output: []byte("42")})
	for _, want := range []wire.Event{
		{Kind: wire.Work, Queue: "q"}, {Kind: wire.End, Queue: "q", ID: "a", State: wire.Done, Output: []byte("42")},
	} {
		got, err := wire.ReadEvent(m.next())
		require.NoError(t, err)
		require.Equal(t, want, got)
	}

	require.NoError(t, m.Close())
	require.Eventually(t, func() bool {
		stats, err := wire.ReadStats(other.do(wire.GetStats{}))
		return err == nil && len(stats.Members) == 0
	}, time.Minute, 10*time.Millisecond)
}

func TestSlowMemberGetsGapEventWithoutBlockingOthers(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	other := dialLeader(t, s)
	here, there := net.Pipe() // unbuffered, so the server's writes block until the test reads
	defer here.Close()
	limiter := admission.Limiter{Files: admission.FileLimit}
	s.wg.Go(func() { s.serveConn(there, limiter.Add(there)) })
	m := &client{t: t, Conn: here, scanner: newScanner()}
	require.NoError(t, wire.ReadOK(m.do(wire.Join{Member: wire.Member{Name: "slow", Ends: []string{"q"}}})))
	var submits, ends []wire.Request
	for i := range 2 * maxWaiting {
		submits = append(submits, testSubmit(fmt.Sprint(i)))
	}
	other.send(submits...)
	for range submits {
		other.next()
	}
	jobs, err := wire.ReadJobs(other.do(wire.Lease{Queue: "q", Count: len(submits), For: time.Minute}))
	require.NoError(t, err)
	for _, j := range jobs {
		ends = append(ends, wire.Finish{ID: j.ID, Token: j.Token})
	}
	other.send(ends...)
	for range ends {
		other.next()
	}
	heard := 0
	for {
		e, err := wire.ReadEvent(m.next())
		require.NoError(t, err)
		if e.Kind == wire.Gap {
			break
		}
		heard++
	}
	require.Less(t, heard, len(jobs))
}
