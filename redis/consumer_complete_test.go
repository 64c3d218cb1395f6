package redis

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/dial"
)

// At maxmemory, Redis 7.0 refuses every transaction, so Delete sends its two commands apart.
func TestDeleteOnAFullServerReportsHowFarItGot(t *testing.T) {
	for name, c := range map[string]struct {
		failing, code    string
		fate             fdengine.Fate
		entries, pending int
	}{
		"both run":         {},
		"XDEL is denied":   {"XDEL", "NOPERM", fdengine.Answered, 1, 1},
		"XACK is not sent": {"XACK", proxycode.Unavailable, fdengine.MaybeExecuted, 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s, direct := withJobs(t, 1)
			var inTx sync.Map
			addr := interpose.Start(t, s.Addr(), func(req interpose.Request) string {
				_, queued := inTx.Load(req.Conn)
				switch verb := req.Words[0]; {
				case verb == "MULTI":
					inTx.Store(req.Conn, true)
					return "+OK\r\n"
				case verb == "EXEC":
					inTx.Delete(req.Conn)
					return "-EXECABORT Transaction discarded because of previous errors.\r\n"
				case queued:
					return "-OOM the server is full\r\n"
				case verb == c.failing:
					return "-" + c.code + " no\r\n"
				}
				return req.Run()
			})

			err := reserveJob(t, consume(t, connect(t, Options{Addr: addr}), "me", batchOf(1))).Delete(bg)
			require.Equal(t, c.code, codeOf(err))
			if c.code == "" {
				require.NoError(t, err)
			} else {
				require.Equal(t, c.fate, fdengine.FateOf(err))
			}
			require.Equal(t, c.entries, s.Int("XLEN", "jobs"))
			require.EqualValues(t, c.pending, pendingOf(t, direct))
		})
	}
}

// behindProxy returns a client of s, through a proxy that has no HELLO and so shows itself only by its client ids.
// onScript answers each EVAL.
func behindProxy(t *testing.T, s *testserver.Redis, onScript func(interpose.Request) string) *Client {
	return connect(t, Options{Addr: interpose.Start(t, s.Addr(), func(req interpose.Request) string {
		switch {
		case req.Words[0] == "HELLO":
			return "-ERR unknown command 'HELLO'\r\n"
		case slices.Equal(req.Words, []string{"CLIENT", "ID"}):
			return fmt.Sprintf(":%d\r\n", proxycode.FirstClientID)
		case req.Words[0] == "EVAL" || req.Words[0] == "EVALSHA":
			return onScript(req)
		}
		return req.Run()
	})})
}

// Only the script can tell a consumer's job from another of its own with the same id.
func TestCompletionUsesItsScriptAgainSomeTimeAfterARefusal(t *testing.T) {
	s, _ := withJobs(t, 3)
	var scripts atomic.Int32
	consumer := consume(t, behindProxy(t, s, func(req interpose.Request) string {
		if scripts.Add(1) == 1 {
			return "-ERR scripts are disabled\r\n"
		}
		return req.Run()
	}), "me", batchOf(1))

	for range 2 {
		require.NoError(t, reserveJob(t, consumer).Delete(bg))
		require.EqualValues(t, 1, scripts.Load())
	}

	consumer.group.scriptRefusedAt.Store(new(time.Now().Add(-2 * dial.RefusalsLast)))
	require.NoError(t, reserveJob(t, consumer).Delete(bg))
	require.Greater(t, scripts.Load(), int32(1))
	require.Zero(t, s.Int("XLEN", "jobs"))
}

func TestACanceledCompletionBehindAProxyMayHaveRun(t *testing.T) {
	s, _ := withJobs(t, 2)
	ctx, cancel := context.WithCancel(bg)
	defer cancel()
	var armed atomic.Bool
	returned := make(chan struct{})
	defer close(returned)
	consumer := consume(t, behindProxy(t, s, func(req interpose.Request) string {
		reply := req.Run()
		if armed.Load() && !strings.HasPrefix(reply, "-NOSCRIPT") {
			cancel()
			<-returned
		}
		return reply
	}), "me", batchOf(1))
	require.NoError(t, reserveJob(t, consumer).Delete(bg)) // the consumer learns the replication id

	job := reserveJob(t, consumer)
	armed.Store(true)
	requireFate(t, fdengine.MaybeExecuted, job.Delete(ctx))
	require.Zero(t, s.Int("XLEN", "jobs"))
}
