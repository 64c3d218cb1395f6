package redis

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/reuse"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

func words(cmd *Cmd) string { return strings.Join(keyStrings(cmd.Arguments()), " ") }

func TestInterceptorsNestInsideTheTracer(t *testing.T) {
	bubble(t, scripted.Options{}, Options{}, func(t *testing.T, r *rig) {
		type tenant struct{}
		var seen []string
		named := func(name string) Interceptor {
			return Interceptor{
				Before: func(ctx context.Context, call *Call) (context.Context, error) {
					seen = append(seen, name+" before "+words(call.Cmds[0]))
					return context.WithValue(ctx, tenant{}, name), nil
				},
				Key: func(ctx context.Context, key string) string { return ctx.Value(tenant{}).(string) + ":" + key },
				After: func(ctx context.Context, call *Call, err error) {
					seen = append(seen, fmt.Sprint(ctx.Value(tenant{}), " after ", words(call.Cmds[0]), " at ", call.Addr(), " ", err))
				},
			}
		}
		tracer := tracerFunc(func(ctx context.Context, call CallInfo) (context.Context, func(CallResult)) {
			seen = append(seen, "start "+call.Name)
			return ctx, func(CallResult) { seen = append(seen, "end") }
		})
		c := r.WithInterceptors(named("a")).WithTracer(tracer).WithInterceptors(named("b"))
		require.NoError(t, c.Do(bg, Set("k", "v")))
		want := []string{"start SET", "a before SET k v", "b before SET a:k v", "b after SET a:k v at server <nil>", "a after SET k v at server <nil>", "end"}
		require.Equal(t, want, seen)
		sent := r.server.Requests(0)
		require.Equal(t, "b:a:k", sent[len(sent)-1].Token())

		seen = nil
		require.NoError(t, c.WithTracer(nil).Do(bg, Set("k", "v")))
		require.Equal(t, want[1:5], seen)
		require.Same(t, r.Client, r.WithTracer(tracer).WithTracer(nil))
	})
}

func TestInterceptorPanicRestoresCmds(t *testing.T) {
	for stage, broken := range map[string]Interceptor{
		"Before": {Before: func(context.Context, *Call) (context.Context, error) { panic("broken") }},
		"Key": {Key: func(_ context.Context, key string) string {
			if key == "p:b" {
				panic("broken")
			}
			return "half:" + key
		}},
		"After": {After: func(context.Context, *Call, error) { panic("broken") }},
	} {
		bubble(t, scripted.Options{}, Options{}, func(t *testing.T, r *rig) {
			var log callLog
			c, cmds := r.WithInterceptors(log.interceptor(), prefixing("p:"), broken), []*Cmd{Set("a", 1), Set("b", 2)}
			require.PanicsWithValue(t, "broken", func() { _ = c.DoBatch(bg, cmds, nil) }, stage)
			require.Equal(t, "SET a 1, SET b 2", words(cmds[0])+", "+words(cmds[1]), stage)
			require.Equal(t, []string{"PIPELINE SET"}, log.after, stage)
			require.NoError(t, r.DoBatch(bg, cmds, nil), stage)
			if stage == "After" { // a panic in After must not keep Submit's completion from running
				require.NoError(t, awaited(func(done fdengine.Completion) error { return c.Submit(bg, cmds[0], done) }))
				require.Equal(t, "SET a 1", words(cmds[0]))
			}
		})
	}
}

func TestRefusedBatchFailsEachCommand(t *testing.T) {
	bubble(t, scripted.Options{}, Options{}, func(t *testing.T, r *rig) {
		denied := errors.New("denied")
		c := r.WithInterceptors(prefixing("p:"), Interceptor{Before: func(context.Context, *Call) (context.Context, error) { return nil, denied }})
		cmds, errs := []*Cmd{do(t, r.Client, Set("a", 1)), Set("b", 2)}, make([]error, 2)
		require.ErrorIs(t, c.DoBatch(bg, cmds, errs), denied)
		require.ErrorIs(t, errs[1], denied)
		require.ErrorIs(t, cmds[0].Err(), ErrNoReply, "not the reply of its last use")
		require.Equal(t, "SET a 1", words(cmds[0]))
	})
}

func TestRewritingFindsEveryKey(t *testing.T) {
	large := strings.Repeat("x", command.LargeFrom)
	for line, want := range map[string]string{
		"MSET a 1 b 2":                                    "MSET p:a 1 p:b 2",
		"EVAL s 2 a b c":                                  "EVAL s 2 p:a p:b c",
		"ZUNIONSTORE a 2 b c WEIGHTS 1 2":                 "ZUNIONSTORE p:a 2 p:b p:c WEIGHTS 1 2",
		"XREAD COUNT 1 STREAMS a b 0 0":                   "XREAD COUNT 1 STREAMS p:a p:b 0 0",
		"SORT a BY w STORE b":                             "SORT p:a BY w STORE p:b",
		"SPUBLISH a b":                                    "SPUBLISH a b",
		"MSET a " + large + " " + large + " 2 c " + large: "MSET p:a " + large + " p:" + large + " 2 p:c " + large,
	} {
		cmd := split(line)
		args := cmd.tableEntry().RewriteKeys(&cmd.args, func(key string) string { return "p:" + key })
		require.Equal(t, []string{want}, encoded(t, args.AppendTo(nil)))
		require.Equal(t, line, words(cmd))
	}
}

// If the client cannot tell which arguments are keys, the interceptor cannot prefix them, so the
// command must not be sent.
func TestRewritingRefusesUnknownKeys(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()}).WithInterceptors(prefixing("p:"))
	for _, cmd := range []fdengine.Command{NewCmd("NO.SUCH", "k"), struct{ fdengine.Command }{Set("k", 1)}} {
		require.ErrorIs(t, c.Do(bg, cmd), ErrUnknownKeys)
		require.ErrorIs(t, c.Stream().TrySubmit(cmd, newOutcome()), ErrUnknownKeys)
	}
	require.Zero(t, s.Int("DBSIZE"))
}

func TestAfterReadsRepliesAndSubmittedArguments(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	seen := make(chan string, 1)
	c := connect(t, Options{Addr: s.Addr(), CacheBytes: 1 << 20}).WithInterceptors(Interceptor{After: func(_ context.Context, call *Call, _ error) {
		reply, _ := call.Cmds[0].Text()
		seen <- words(call.Cmds[0]) + " = " + reply
	}})
	value, done := bytes.Repeat([]byte("v"), command.LargeFrom), newOutcome()
	want := string(value)
	s.Stop()
	require.NoError(t, c.Submit(bg, Set("k", value), done))
	reuse.Overwrite(value) // the caller may reuse value once Submit has returned
	s.Cont()
	require.Equal(t, "SET k "+want+" = OK", <-seen)
	<-done.done
	for _, c := range []*Commands{Typed(c), c.WithCache(time.Hour), c.WithCache(time.Hour)} {
		require.NoError(t, equal(t, want)(c.Get(bg, "k")))
		require.Equal(t, "GET k = "+want, <-seen)
	}
}

// The lookup of an unknown command must not outlast the timeout of its transaction or of another
// command in its pipeline.
func TestInterceptorsKeepTimeoutsOfUnknownCommands(t *testing.T) {
	for name, in := range map[string]Interceptor{"observing": {After: func(context.Context, *Call, error) {}}, "rewriting": prefixing("p:")} {
		t.Run(name, func(t *testing.T) {
			unreachable(t, func(t *testing.T, c *Client) {
				c, tx := c.WithInterceptors(in), NewTx(NewCmd("MOD.SET", "k")).WithTimeout(time.Second)
				began := time.Now()
				require.Equal(t, fdengine.NotSent, fdengine.FateOf(c.Do(bg, tx)))
				require.Less(t, time.Since(began), 2*time.Second, "in the bubble's time")
				require.Equal(t, time.Second, tx.Spec().Timeout)
			})
		})
	}
	unreachable(t, func(t *testing.T, c *Client) {
		began := time.Now()
		err := c.WithInterceptors(prefixing("p:")).DoBatch(bg, []*Cmd{NewCmd("MOD.SET", "k"), Get("k").WithTimeout(time.Second)}, nil)
		require.Equal(t, fdengine.NotSent, fdengine.FateOf(err))
		require.Less(t, time.Since(began), 2*time.Second)
	})
}

func TestObservedSubmitDoesNotWaitForLookup(t *testing.T) {
	unreachable(t, func(t *testing.T, c *Client) {
		c, began := c.WithInterceptors(Interceptor{After: func(context.Context, *Call, error) {}}), time.Now()
		require.NoError(t, c.Submit(t.Context(), NewCmd("MOD.SET", "k"), newOutcome()))
		require.NoError(t, c.Stream().Submit(t.Context(), NewCmd("MOD.SET", "k"), newOutcome()))
		require.Zero(t, time.Since(began))
	})
}

// unreachable runs f in a synctest bubble with a client whose dials fail.
func unreachable(t *testing.T, f func(*testing.T, *Client)) {
	synctest.Test(t, func(t *testing.T) {
		c, err := New(Options{Addr: "server:1", DialFunc: func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("down") }})
		require.NoError(t, err)
		defer func() {
			_ = c.Close()
			<-c.Done()
		}()
		f(t, c)
	})
}

// Concurrent calls on a Stream must each get their own refusal, even if their commands are equal or
// not comparable.
func TestStreamRefusesConcurrentEqualCommands(t *testing.T) {
	type uncomparable struct {
		fdengine.Command
		_ []byte
	}
	bubble(t, scripted.Options{}, Options{}, func(t *testing.T, r *rig) {
		s := r.WithInterceptors(prefixing("p:")).Stream()
		var callers sync.WaitGroup
		for range 8 {
			callers.Go(func() {
				for range sized(500, 2000) {
					if err := s.Do(bg, uncomparable{Command: Set("k", 1)}); !errors.Is(err, ErrUnknownKeys) || strings.Count(err.Error(), "not sent") != 1 {
						t.Errorf("got %v, want one refusal", err)
						return
					}
				}
			})
		}
		callers.Wait()
	})
}
