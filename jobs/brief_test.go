package jobs_test

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// If a server rejects BRIEF or NOOUTPUT, the client resends the request without the option and
// returns the same result.
func TestBriefReadsFallBack(t *testing.T) {
	job := wire.Record{Job: wire.Job{ID: "a", Queue: "q", Payload: []byte("in")}, State: wire.Failed, Index: 7, Output: []byte("out")}
	c := connect(t, jobs.Options{Addrs: []string{olderServer(t, job)}})

	stats, err := c.BriefStats(t.Context())
	require.NoError(t, err)
	require.Equal(t, job.Index, stats.Last)
	require.Empty(t, stats.Queues)

	page, err := c.ListNoOutput(t.Context(), jobs.Query{Full: true})
	require.NoError(t, err)
	job.Output = nil
	require.Equal(t, []wire.Record{job}, page.Jobs)

	got, err := c.BriefGet(t.Context(), "a")
	require.NoError(t, err)
	job.Payload = nil
	require.Equal(t, &job, got)

	got, err = c.BriefGet(t.Context(), "unknown")
	require.NoError(t, err)
	require.Nil(t, got)
}

// olderServer starts a fake server that holds one job and rejects the options BRIEF and NOOUTPUT.
func olderServer(t *testing.T, job wire.Record) (addr string) {
	answer := func(q wire.Request) []byte {
		switch q := q.(type) {
		case wire.Hello:
			return wire.AppendWelcome(nil, wire.Welcome{Term: 1})
		case wire.Get:
			if q.ID != job.ID {
				return wire.AppendJob(nil, nil)
			}
			return wire.AppendJob(nil, &job)
		case wire.List:
			return wire.AppendPage(nil, wire.Page{Jobs: []wire.Record{job}})
		case wire.GetStats:
			return wire.AppendStats(nil, &wire.Stats{Last: job.Index, Queues: []wire.Queue{{Name: job.Queue}}})
		}
		return []byte("+PONG\r\n")
	}
	serve := func(c net.Conn) {
		defer c.Close()
		var frame []byte
		for lines := bufio.NewScanner(c); lines.Scan(); {
			frame = fmt.Appendf(frame, "%s\r\n", lines.Bytes())
			q, err := wire.ReadRequest(frame)
			if err != nil {
				continue // the request is still incomplete
			}
			reply := answer(q)
			if bytes.Contains(frame, []byte("BRIEF")) || bytes.Contains(frame, []byte("NOOUTPUT")) {
				reply = wire.AppendError(nil, wire.Refuse(wire.Invalid, "unknown argument"))
			}
			_, _ = c.Write(reply)
			frame = nil
		}
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var wg sync.WaitGroup
	wg.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			wg.Go(func() { serve(c) })
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		wg.Wait()
	})
	return l.Addr().String()
}
