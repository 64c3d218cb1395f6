package jobs_test

import (
	"bufio"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

// During an upgrade, a LEASE may run on one leader and then be replayed to a version 1 leader,
// which rejects its options. If the fallback request also fails, the error must still report
// whether the first request may have run.
func TestLeaseFallbackKeepsFateOfFirstRequest(t *testing.T) {
	for first, want := range map[string]fdengine.Fate{"-UNCERTAIN\r\n": fdengine.MaybeExecuted, "-BUSY\r\n": fdengine.NotSent} {
		c := connect(t, jobs.Options{Addrs: []string{leaseScript(t, first, "-INVALID\r\n", "-NOMASTER\r\n")}})
		_, err := c.Lease(t.Context(), wire.Lease{Queue: "q", Count: 1, For: time.Minute})
		require.Equal(t, want, fdengine.FateOf(err), err)
	}
}

// Below cluster version 3, a RETRY has no request id. A resend could retry a job that has run and
// failed again meanwhile.
func TestRetryFallbackIsNotResent(t *testing.T) {
	t.Parallel()
	var sends atomic.Int64
	addr := fakeNode(t, func(q wire.Request) []byte {
		switch q.(type) {
		case wire.RetryOnce:
			return wire.AppendError(nil, wire.Invalid)
		case wire.Retry:
			if sends.Add(1) == 1 {
				return wire.AppendError(nil, wire.Refuse(wire.Uncertain, ""))
			}
			return wire.AppendOK(nil)
		}
		return wire.AppendWelcome(nil, wire.Welcome{Term: 1})
	})

	err := connect(t, jobs.Options{Addrs: []string{addr}}).Retry(t.Context(), "a")
	require.EqualValues(t, 1, sends.Load())
	require.ErrorIs(t, err, wire.Uncertain)
}

// leaseScript starts a fake node that answers each LEASE with the next of replies. After the last
// reply, it answers every request with NOAUTH.
func leaseScript(t *testing.T, replies ...string) (addr string) {
	var next atomic.Int64
	return fakeNode(t, func(q wire.Request) []byte {
		if int(next.Load()) == len(replies) {
			return []byte("-NOAUTH\r\n")
		}
		switch q.(type) {
		case wire.Lease, wire.LeaseOnce:
			return []byte(replies[next.Add(1)-1])
		}
		return wire.AppendWelcome(nil, wire.Welcome{Term: 1})
	})
}

// fakeNode starts a server that replies to each request with the result of answer, in order on each
// connection.
func fakeNode(t *testing.T, answer func(wire.Request) []byte) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	serve := func(c net.Conn) {
		defer c.Close()
		frames, scanner := bufio.NewScanner(c), resp.NewScanner(resp.Limits{})
		frames.Split(func(data []byte, _ bool) (int, []byte, error) {
			n, _, _, err := scanner.Next(data)
			if n == 0 {
				return 0, nil, err
			}
			return n, data[:n], err
		})
		for frames.Scan() {
			q, _ := wire.ReadRequest(frames.Bytes())
			_, _ = c.Write(answer(q))
		}
	}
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
