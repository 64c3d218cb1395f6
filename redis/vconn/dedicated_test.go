package vconn

import (
	"bytes"
	"context"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// A request on a borrowed connection bypasses the engine, and must keep the same promises.

func TestALargeWriteStaysInDoubtIfItsRetryCannotConnect(t *testing.T) {
	var server *scripted.Server
	script := func(req scripted.Request) scripted.Action {
		if req.Token() != "lost" {
			return scripted.Action{}
		}
		server.RefuseConns(true)
		return scripted.DropAfter()
	}

	bubble(t, script, &Dialer{ErrorReplies: true}, func(t *testing.T, s *scripted.Server, c *client) {
		server = s
		c.do([]string{"GET warm"}, "$4 warm")
		c.send("SET lost " + strings.Repeat("x", maxShared))
		require.Regexp(t, "^-UNCERTAIN ", c.reply())
		require.Equal(t, 1, s.Executions("lost"))
	})
}

// cutWithinPops is a connection that, once armed, breaks before the last byte of a write with several LPOPs.
type cutWithinPops struct {
	net.Conn
	armed *atomic.Bool
}

func (cutWithinPops) ExactWrite() bool { return true }

func (c cutWithinPops) Write(b []byte) (int, error) {
	if bytes.Count(b, []byte("LPOP")) < 2 || !c.armed.Swap(false) {
		return c.Conn.Write(b)
	}
	n, _ := c.Conn.Write(b[:len(b)-1])
	time.Sleep(10 * time.Millisecond)
	return n, syscall.EPIPE
}

// Under an output limit, pops take a borrowed connection. Writes take the fast path only after the first.
func TestAPartlyWrittenGroupIsNotResent(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for name, row := range map[string]struct{ outputLimit, earlier string }{
		"on a borrowed connection": {"1mb", "EXISTS other"},
		"as the first write":       {"0", "EXISTS other"},
		"on the fast path":         {"0", "DEL other"},
	} {
		s.Text("CONFIG", "SET", "client-output-buffer-limit", "normal "+row.outputLimit+" 0 0")
		s.Int("DEL", "q")
		s.Int("RPUSH", "q", "a", "b", "c")

		synctest.Test(t, func(t *testing.T) {
			var network memnet.Network
			l, err := network.Listen("server:1")
			require.NoError(t, err)
			interpose.Serve(t, l, s.Addr(), func(r interpose.Request) string { return r.Run() })
			var armed atomic.Bool
			d := &Dialer{Options: redis.Options{Addr: "server:1"}}
			d.Options.DialFunc = func(ctx context.Context, kind, addr string) (net.Conn, error) {
				conn, err := network.Dial(ctx, kind, addr)
				return cutWithinPops{conn, &armed}, err
			}
			defer d.Close()
			c := dial(t, d, "")
			c.do([]string{row.earlier}, ":0")
			synctest.Wait()

			armed.Store(true)
			c.send("LPOP q", "LPOP q")
			time.Sleep(10 * time.Second)
			require.NoError(t, c.conn.SetReadDeadline(time.Now().Add(time.Second)))
			require.EqualValues(t, 2, s.Int("LLEN", "q"), name)
			require.ErrorIs(t, c.lastError(), fdengine.ErrMaybeExecuted, name)
			require.False(t, armed.Load(), name)
		})
	}
}
