package redis

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
)

// If the ACL denies MULTI, a cluster's script runs as soon as it arrives, and its reply may be its own.

func passAll(_ string, r interpose.Request) string { return r.Run() }

func TestWithoutMultiAScriptsOwnRefusalIsFinal(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	s.Text("ACL", "SETUSER", "default", "-multi")
	target := fmt.Sprint(slotOfKey("runs"), " ", secondMaster)

	for _, own := range []string{"MOVED " + target, "ASK " + target, "TRYAGAIN soon", "CLUSTERDOWN for now", "LOADING soon"} {
		onFakeCluster(t, s, passAll, func(t *testing.T, o Options) {
			const source = "if redis.call('INCR', KEYS[1]) == 1 then return redis.error_reply(ARGV[1]) end return 0"
			err := openFakeCluster(t, o).Do(bg, NewCmd("EVAL", source, 1, "runs", own))
			require.Equal(t, "1", s.Text("GET", "runs"), own)
			require.ErrorContains(t, err, own)
			require.NotErrorIs(t, err, fdengine.ErrNotSent, own)
		})
	}
}

// cutAtExec is a connection that, once armed, breaks between a script and its EXEC. The replies are
// lost too, so the client does not learn that MULTI was denied.
type cutAtExec struct {
	net.Conn
	armed, cut *atomic.Bool
}

func (c cutAtExec) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.cut.Load() {
		time.Sleep(20 * time.Millisecond)
		return 0, syscall.ECONNRESET
	}
	return n, err
}

func (cutAtExec) ExactWrite() bool { return true }

func (c cutAtExec) Write(b []byte) (int, error) {
	before, found := bytes.CutSuffix(b, []byte(execRequest))
	if !found || !bytes.Contains(before, []byte("EVAL")) || !c.armed.Swap(false) {
		return c.Conn.Write(b)
	}
	c.cut.Store(true)
	n, _ := c.Conn.Write(before)
	time.Sleep(10 * time.Millisecond)
	return n, syscall.EPIPE
}

func TestWithoutMultiAScriptCutBeforeExecIsInDoubt(t *testing.T) {
	t.Parallel()
	s := standaloneServer(t)
	s.Text("ACL", "SETUSER", "default", "-multi")

	onFakeCluster(t, s, passAll, func(t *testing.T, o Options) {
		var armed atomic.Bool
		armed.Store(true)
		dial := o.DialFunc
		o.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			return cutAtExec{conn, &armed, new(atomic.Bool)}, err
		}

		err := openFakeCluster(t, o).Do(bg, NewCmd("EVAL", "return redis.call('INCR', KEYS[1])", 1, "runs"))
		require.Equal(t, "1", s.Text("GET", "runs"))
		requireFate(t, fdengine.MaybeExecuted, err)
	})
}
