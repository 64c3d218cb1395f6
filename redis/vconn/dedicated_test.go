package vconn

import (
	"bytes"
	"strings"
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

// withinPops cuts a write with several LPOPs before its last byte.
func withinPops(write []byte) int {
	if bytes.Count(write, []byte("LPOP")) < 2 {
		return -1
	}
	return len(write) - 1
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
			cutter := memnet.WriteCutter{Keep: withinPops}
			d := &Dialer{Options: redis.Options{Addr: "server:1", DialFunc: cutter.Wrap(network.Dial)}}
			defer d.Close()
			c := dial(t, d, "")
			c.do([]string{row.earlier}, ":0")
			synctest.Wait()

			cutter.Arm()
			c.send("LPOP q", "LPOP q")
			time.Sleep(10 * time.Second)
			require.NoError(t, c.conn.SetReadDeadline(time.Now().Add(time.Second)))
			require.EqualValues(t, 2, s.Int("LLEN", "q"), name)
			require.ErrorIs(t, c.lastError(), fdengine.ErrMaybeExecuted, name)
			require.False(t, cutter.Armed(), name)
		})
	}
}
