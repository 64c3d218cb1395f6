package redis

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// A script can return any error, such as "ERR Protocol error". Treating it as the server's own
// would close the shared connection and fail other callers' in-flight commands as MaybeExecuted.
func TestScriptErrorsReachCallerWithoutAffectingTheConnection(t *testing.T) {
	t.Parallel()
	testserver.NeedVersion(t, 7, 0) // functions and read-only scripts
	s := start(t, testserver.RedisOptions{})
	s.Text("FUNCTION", "LOAD", `#!lua name=say
redis.register_function{function_name='say', callback=function(_, a) return redis.error_reply(a[1]) end, flags={'no-writes'}}`)
	const say = "return redis.error_reply(ARGV[1])"
	nowhere := testserver.FreeAddr(t)
	words := []string{
		"ERR Protocol error: no", "ERR max number of clients reached", "ERR READONLY so", "ERR Error running script: mine",
		"NOAUTH Authentication required.", "UNBLOCKED so", "MOVED 1 " + nowhere, "ASK 1 " + nowhere,
	}
	for _, row := range failure.Refusals {
		// Use only errors that mean that a command did not run. The others are errors that the
		// server reports about a script.
		if row.Verdict.Ran == fdengine.RanNo {
			words = append(words, row.Code+" "+row.Text+" mine")
		}
	}
	behind, witness := sized(5, 100), s.Witness()
	for _, protocol := range []int{2, 3} {
		for _, speaker := range []func(string) *Cmd{
			func(w string) *Cmd { return NewScript(say).Eval(nil, w) },
			func(w string) *Cmd { return NewScript(say).ReadOnly().Eval(nil, w) },
			func(w string) *Cmd { return NewScript(say).EvalSha(nil, w) },
			func(w string) *Cmd { return NewCmd("FCALL", "say", 0, w) },
			func(w string) *Cmd { return NewCmd("FCALL_RO", "say", 0, w) },
		} {
			c := connect(t, Options{Addr: s.Addr(), Protocol: protocol})
			for i, w := range words {
				key := fmt.Sprint("n", i)
				require.NoError(t, second(witness.Do("DEL", key)))
				cmds := []*Cmd{speaker(w)}
				for range behind {
					cmds = append(cmds, Incr(key))
				}
				errs := submitAll(t, c, cmds)
				require.Error(t, errs[0])
				require.Equal(t, "redis: "+w, cmds[0].Err().Error())
				for _, err := range errs[1:] {
					require.NoError(t, err, "behind %v: %s", cmds[0], w)
				}
				require.NoError(t, equal[any](t, fmt.Sprint(behind))(witness.Do("GET", key)))
			}
			require.EqualValues(t, 1, c.Stats().Pool.Dials, speaker("x").Name())
			for _, w := range words {
				conn, err := c.Lend(context.Background())
				require.NoError(t, err)
				require.Error(t, conn.Do(context.Background(), speaker(w)))
				conn.Close()
			}
			require.EqualValues(t, 1, c.Stats().Lent.Dials, speaker("x").Name())
		}
	}
}

// For a script marked RefusedWhole, only retryable errors are taken to come from the server. Any
// other error is the script's own result and must not affect the connection.
func TestRefusedWholeScriptsOwnErrorsKeepTheConnection(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	for _, w := range []string{"ERR Protocol error: no", "ERR max number of clients reached", "NOAUTH no", "UNBLOCKED client unblocked via me"} {
		_, err := c.RunScript(context.Background(), NewScript("return redis.error_reply(ARGV[1])").RefusedWhole(), nil, w)
		require.EqualError(t, err, "redis: "+w)
	}
	require.EqualValues(t, 1, c.Stats().Pool.Dials)
}
