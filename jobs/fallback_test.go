package jobs_test

import (
	"bytes"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// During an upgrade a LEASE may run on one leader and be replayed to a version 1 leader, which
// rejects its options. If the fallback is then never accepted, the first send may still have run.
func TestALeaseFallbackKeepsTheFateOfTheFirstRequest(t *testing.T) {
	for first, want := range map[string]fdengine.Fate{"-UNCERTAIN\r\n": fdengine.MaybeExecuted, "-BUSY\r\n": fdengine.NotSent} {
		c := connect(t, jobs.Options{Addrs: []string{leaseScript(t, first, "-INVALID\r\n", "-NOMASTER\r\n")}})
		_, err := c.Lease(t.Context(), wire.Lease{Queue: "q", Count: 1, For: time.Minute})
		require.Equal(t, want, fdengine.FateOf(err), err)
	}
}

// leaseScript answers each LEASE with the next reply. After the last, it refuses logins.
func leaseScript(t *testing.T, replies ...string) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var next atomic.Int64
	serve := func(c net.Conn) {
		defer c.Close()
		for b := make([]byte, 4096); ; {
			n, err := c.Read(b)
			switch {
			case err != nil:
				return
			case int(next.Load()) == len(replies):
				_, _ = io.WriteString(c, "-NOAUTH\r\n")
			case bytes.Contains(b[:n], []byte("LEASE")):
				_, _ = io.WriteString(c, replies[next.Add(1)-1])
			default:
				_, _ = c.Write(wire.AppendWelcome(nil, wire.Welcome{Term: 1}))
			}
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
