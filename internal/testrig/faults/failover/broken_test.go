package failover

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// replyDroppingConn is a connection that discards a large read and closes, so the client never sees replies
// to commands that ran. This happens five times across all connections that share the counter.
type replyDroppingConn struct {
	net.Conn
	reads *atomic.Int64
}

func (f replyDroppingConn) Read(p []byte) (int, error) {
	n, err := f.Conn.Read(p)
	if n < 100 || bytes.Contains(p[:n], []byte("server")) { // pass small reads and handshake replies through
		return n, err
	}
	if n := f.reads.Add(1); n%3 == 0 && n <= 15 {
		_ = f.Close()
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

// resendingClient is a deliberately broken client that resends every command that may already have run.
type resendingClient struct{ *redis.Client }

func (r resendingClient) Do(ctx context.Context, cmd fdengine.Command) error {
	err := r.Client.Do(ctx, cmd)
	for errors.Is(err, fdengine.ErrMaybeExecuted) {
		err = r.Client.Do(ctx, cmd)
	}
	return err
}

// repeated reports whether server n shows that a NoRetry command ran twice: it stores more entries
// for some synchronous NoRetry caller than that caller has sent commands.
func (r *rig) repeated(n *testserver.Redis) bool {
	return slices.ContainsFunc(r.callers[:waiting], func(c *caller) bool {
		reply, err := n.Do("XLEN", c.key)
		entries, _ := strconv.Atoi(fmt.Sprint(reply))
		c.mu.Lock()
		defer c.mu.Unlock()
		return err == nil && c.class == fdengine.NoRetry && entries > len(c.mu.outcomes)
	})
}

// The scenarios are meaningful only if their checks fail for a client that violates the guarantees.
func TestABrokenClientFailsTheSameChecks(t *testing.T) {
	cut := func(r *rig) {
		var reads atomic.Int64
		r.options.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := (&net.Dialer{}).DialContext(ctx, network, addr)
			return replyDroppingConn{c, &reads}, err
		}
		c := r.cluster()
		r.begin(single)
		// A connection cut may miss the few commands that the broken client would resend, so keep
		// cutting until one has run twice. It may also hit only those, and leave no caller in doubt.
		hit := func() bool { return r.maybe.Load() > 0 && (r.wrap == nil || r.repeated(c.Master(0))) }
		for round := 0; round < 100 && !hit(); round++ {
			reads.Store(0)
			r.wrong(r.reached(1000))
		}
		r.end()
		require.Positive(r, r.maybe.Load())
	}
	t.Run("not one that says maybe", func(t *testing.T) {
		if !tally.Full() {
			t.Skip("the scenarios are the control in the short run")
		}
		r := &rig{T: t}
		cut(r)
		require.NotContains(t, fmt.Sprint(r.wrongs), "ran ")
	})
	t.Run("one that repeats what was cut", func(t *testing.T) {
		r := &rig{T: t, wrap: func(c *redis.Client) client { return resendingClient{c} }}
		cut(r)
		require.ErrorContains(t, errors.Join(r.wrongs...), "ran 2 times")
	})
	t.Run("one that keeps the old address", func(t *testing.T) {
		if !tally.Full() {
			t.Skip("it takes long: make cluster")
		}
		r := &rig{T: t}
		var old, next atomic.Pointer[string]
		r.options.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if to := next.Load(); to != nil && addr == *to {
				addr = *old.Load()
			}
			return (&net.Dialer{}).DialContext(ctx, network, addr)
		}
		c := r.cluster()
		r.begin(single)
		r.fault(func() {
			from, to := c.Nodes[0].Addr(), c.Nodes[3].Addr()
			old.Store(&from)
			next.Store(&to)
			c.Nodes[0].Kill9()
			c.AwaitMaster(0, c.Nodes[0])
		})
		r.end()
		require.ErrorContains(t, errors.Join(r.wrongs...), "callers wait for one")
	})
}
