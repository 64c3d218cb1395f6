package vconn

import (
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// scriptRefusals are the replies to a script after which go-redis resends a pipeline.
var scriptRefusals = []string{
	"READONLY You can't write against a read only replica.",
	"READONLY You can't write against a read only replica. script: 8e0c2d, on @user_script:1.",
	"ERR Error running script (call to f_8e0c2d): @user_script:1: @user_script: 1: -READONLY You can't write against a read only replica.",
	"NOREPLICAS Not enough good replicas to write.",
	"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
	"LOADING Redis is loading the dataset in memory",
	"LOADING Valkey is loading the dataset in memory",
}

// requestsWithEffect has one request of each kind that must not run twice, or not before an earlier write.
var requestsWithEffect = map[string][]string{
	"write":                 {"RPUSH effect a"},
	"idempotent write":      {"SET effect a"},
	"message":               {"PUBLISH effect a"},
	"script":                {"EVAL return(1) 0 effect"},
	"script's own NOSCRIPT": {"EVAL return(redis.error_reply('NOSCRIPT\\32mine')) 0 effect"},
	"blocking pop":          {"BLPOP effect 0.001"},
	"transaction":           {"MULTI", "RPUSH effect a", "EXEC"},
}

const refusedScript = "EVAL refused 0"

// afterRefusal runs test on a fake clock, with a server that answers refusedScript with refusal.
// effects returns how many requests with the word "effect" the server has got.
func afterRefusal(t *testing.T, s *testserver.Redis, refusal string, test func(t *testing.T, c *client, effects func() int)) {
	s.Text("FLUSHALL")
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		effects := 0
		var network memnet.Network
		l, err := network.Listen("server:1")
		require.NoError(t, err)
		interpose.Serve(t, l, s.Addr(), func(r interpose.Request) string {
			if slices.Contains(r.Words, "refused") {
				return "-" + refusal + "\r\n"
			}
			if slices.Contains(r.Words, "effect") {
				mu.Lock()
				effects++
				mu.Unlock()
			}
			return r.Run()
		})

		d := &Dialer{Options: redis.Options{Addr: "server:1", DialFunc: network.Dial}}
		defer d.Close()
		c := dial(t, d, "")
		c.do([]string{"SET k v"}, "+OK")
		test(t, c, func() int {
			mu.Lock()
			defer mu.Unlock()
			return effects
		})
	})
}

// The library resends the whole pipeline, so nothing behind its refused first script may run.
func TestEachRefusalEndsAPipelineBeforeEachEffect(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, refusal := range scriptRefusals {
		for kind, requests := range requestsWithEffect {
			afterRefusal(t, s, refusal, func(t *testing.T, c *client, effects func() int) {
				for _, part := range [][]string{{refusedScript}, {"GET k"}, requests} {
					c.send(part...)
					time.Sleep(time.Second)
				}

				require.Zero(t, effects(), "%s after %s", kind, refusal)
				require.Equal(t, "-"+refusal, c.reply())
				require.Equal(t, bulk("v"), c.reply())
				err := c.lastError()
				require.ErrorIs(t, err, io.EOF, "%s after %s", kind, refusal)
				require.NotErrorIs(t, err, fdengine.ErrMaybeExecuted)
			})
		}
	}
}

// A request that was sent along with the refused script may have run. It is not resent, and the library
// must not resend it either.
func TestEachEffectBesideARefusalIsUncertain(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, refusal := range scriptRefusals {
		for _, kind := range []string{"write", "message", "script", "script's own NOSCRIPT", "transaction"} {
			afterRefusal(t, s, refusal, func(t *testing.T, c *client, effects func() int) {
				c.send(append([]string{refusedScript}, requestsWithEffect[kind]...)...)
				time.Sleep(time.Second)
				ran := effects()
				_, _ = c.conn.Write(request("RPUSH effect b")) // the connection may have closed
				time.Sleep(time.Second)

				require.LessOrEqual(t, ran, 1)
				require.Equal(t, ran, effects(), "%s beside %s", kind, refusal)
				require.True(t, strings.HasPrefix(c.reply(), "-"))
				require.Equal(t, ran == 0, libraryWouldResend(c.lastError()), "%s beside %s", kind, refusal)
			})
		}
	}
}

// lastError skips the remaining replies, and returns the error that ends the connection.
func (c *client) lastError() error {
	for {
		if _, err := c.read(); err != nil {
			return err
		}
	}
}

// Resending the rest of such a pipeline here would run it twice, since the library resends all of it.
func TestAScriptsOwnRefusalInvitesAResend(t *testing.T) {
	for code, want := range map[string]bool{"READONLY": true, "NOREPLICAS": true, "MASTERDOWN": true, "LOADING": true, "OOM": false, "ERR": false} {
		require.Equal(t, want, invitesResend([]byte("-"+code+" in its own words\r\n")), code)
	}
}
