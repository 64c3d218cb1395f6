package redis

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestScriptUsesEvalShaAndSendsItsSourceOnce(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	ctx := context.Background()
	add := NewScript("return redis.call('INCRBY', KEYS[1], ARGV[1])")
	for i := range 3 {
		cmd, err := c.RunScript(ctx, add, []string{"n"}, 5)
		require.NoError(t, err)
		n, err := cmd.Int64()
		require.NoError(t, err)
		require.EqualValues(t, 5*(i+1), n)
	}
	stats := s.Text("INFO", "commandstats")
	require.Contains(t, stats, "cmdstat_evalsha:calls=3,")
	require.Contains(t, stats, "cmdstat_eval:calls=1,")
	s.Text("SCRIPT", "FLUSH")
	_, err := c.RunScript(ctx, add, []string{"n"}, 5)
	require.NoError(t, err)
	require.Equal(t, "20", s.Text("GET", "n"))

	testserver.NeedVersion(t, 7, 0)
	get := NewScript("return redis.call('GET', KEYS[1])").ReadOnly()
	cmd, err := c.RunScript(ctx, get, []string{"n"})
	require.NoError(t, err)
	text, err := cmd.Text()
	require.NoError(t, err)
	require.Equal(t, "20", text)
	require.Equal(t, carry.Replay, get.Eval(nil).Class())
	require.Equal(t, "EVAL_RO", get.Eval(nil).Name())
	do(t, c, get.Load())
	do(t, c, get.EvalSha([]string{"n"}))

	for _, sc := range []*Script{add, add.AllowReplay()} {
		require.Len(t, sc.Digest(), 40)
		require.Equal(t, sc.class, sc.Eval([]string{"n"}).Class())
	}
}

// Mistaking a script's own error for the server's NOSCRIPT would run the script a second time.
func TestScriptErrorIsNotMistakenForNoScript(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	for i, source := range []string{
		"redis.call('INCR', KEYS[1]) return redis.error_reply('NOSCRIPT my own words')",
		"redis.call('INCR', KEYS[1]) return redis.error_reply('ERR NOSCRIPT No matching script.')",
		"redis.call('INCR', KEYS[1]) return redis.error_reply('NOSCRIPT No matching script.')",
		"redis.call('INCR', KEYS[1]) return redis.error_reply('NOSCRIPT No matching script. Please use EVAL.')",
		"redis.call('INCR', KEYS[1]) error({err='NOSCRIPT No matching script. Please use EVAL.'})",
		"redis.call('INCR', KEYS[1]) error('NOSCRIPT No matching script. Please use EVAL.')",
		"redis.call('INCR', KEYS[1]) return redis.call('LPUSH', KEYS[1], 'NOSCRIPT No matching script. Please use EVAL.')",
	} {
		s.Text("DEL", "n")
		sc := NewScript(source)
		for n := range 3 { // the script is not cached on the first call
			_, err := c.RunScript(context.Background(), sc, []string{"n"})
			require.Error(t, err)
			require.Equal(t, n+1, s.Int("GET", "n"), "script %d: %v", i, err)
		}
	}
}

func TestNoScriptFallsBackToEvalAndRunsOnce(t *testing.T) {
	words := []string{"NOSCRIPT No matching script. Please use EVAL.", "NOSCRIPT No matching script.", "NOSCRIPT so what", "NOSCRIPT", "ERR NOSCRIPT No matching script."}
	said := 0
	so := scripted.Options{Transactions: true, Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		switch {
		case req.Verb() == "EVALSHA":
			said++
			return scripted.Refuse(words[said%len(words)])
		case strings.Contains(req.Token(), "drop"):
			return scripted.DropAfter()
		}
		return scripted.Action{}
	}}
	bubble(t, so, Options{}, func(t *testing.T, r *rig) {
		ctx := context.Background()
		for i := range words {
			_, err := r.RunScript(ctx, NewScript("good"), []string{"k"})
			require.NoError(t, err)
			require.Equal(t, i+1, r.server.Executions("good"))
		}
		_, err := r.RunScript(ctx, NewScript("drop"), []string{"k"})
		requireMaybe(t, err)
		require.Equal(t, 1, r.server.Executions("drop"), "no second send")
		require.Equal(t, len(words)+1, strings.Count(verbs(r.server, 0), "EVALSHA"))
	})
	so.Script = func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		return scripted.Action{DropAfter: req.Verb() != "SCRIPT"}
	}
	bubble(t, so, Options{}, func(t *testing.T, r *rig) {
		sc := NewScript("good")
		_, err := r.RunScript(context.Background(), sc, nil)
		requireMaybe(t, err)
		require.Equal(t, 1, r.server.Executions(sc.Digest()))
		require.Zero(t, r.server.Executions("good"), "nobody said that it did not run")
	})
}

// Many callers get NOSCRIPT at once, some of them after another caller has already reloaded the
// script.
func TestConcurrentScriptCallsRunOnceDespiteScriptFlush(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	add := NewScript("return redis.call('INCR', KEYS[1])")
	calls := sized(8, 20)
	var wg sync.WaitGroup
	for range 4 {
		c := connect(t, Options{Addr: s.Addr()})
		for range 50 {
			wg.Go(func() {
				for range calls {
					if _, err := c.RunScript(context.Background(), add, []string{"n"}); err != nil {
						t.Error(err)
					}
				}
			})
		}
	}
	for range 20 {
		s.Text("SCRIPT", "FLUSH")
	}
	wg.Wait()
	require.Equal(t, 4*50*calls, s.Int("GET", "n"))
}

func TestScriptRunsOnceWhenACLAllowsOnlyEval(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "few", "on", ">secret", "~*", "+@read", "+@write", "+@transaction", "+eval", "+cluster|slots")
	c := connect(t, Options{Addr: s.Addr(), Username: "few", Password: "secret"})
	for n := range 3 {
		cmd, err := c.RunScript(context.Background(), NewScript("return redis.call('INCR', KEYS[1])"), []string{"n"})
		require.NoError(t, err)
		got, err := cmd.Int64()
		require.NoError(t, err)
		require.EqualValues(t, n+1, got)
	}
}
