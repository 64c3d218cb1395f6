package fdotel_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/codes"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	fdotel "github.com/fdengine/fullduplex/contrib/otel"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func open(t *testing.T, o redis.Options) (*redis.Client, *fdotel.Client, *tracetest.SpanRecorder) {
	plain, err := redis.Open(t.Context(), o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = plain.Close(); <-plain.Done() })
	spans := tracetest.NewSpanRecorder()
	return plain, fdotel.Trace(plain, o, sdk.NewTracerProvider(sdk.WithSpanProcessor(spans))), spans
}

// Servers quote command arguments in error replies, so a span's status must not contain the reply
// text.
func TestSpansContainNoArguments(t *testing.T) {
	t.Parallel()
	_, c, spans := open(t, redis.Options{Addr: testserver.StartRedis(t, testserver.RedisOptions{}).Addr()})
	for _, cmd := range []*redis.Cmd{
		redis.NewCmd("NOSUCH", "secret"), redis.NewCmd("CONFIG", "secret"), redis.NewCmd("SET k secret"),
		redis.NewCmd("EVAL", "return redis.error_reply(ARGV[1])", 0, "SECRET word"),
	} {
		require.Error(t, c.Do(t.Context(), cmd))
		require.Error(t, c.Do(t.Context(), redis.NewTx(cmd)))
		require.Error(t, c.DoBatch(t.Context(), []*redis.Cmd{cmd}, nil))
	}
	require.Len(t, spans.Ended(), 12)
	for _, span := range spans.Ended() {
		require.Equal(t, codes.Error, span.Status().Code)
		require.NotContains(t, strings.ToLower(fmt.Sprint(span.Name(), span.Status(), span.Events(), span.Attributes())), "secret")
	}
}

func TestEveryCallHasASpanWithItsServer(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(t *testing.T) redis.Options{
		"standalone": func(t *testing.T) redis.Options {
			return redis.Options{Addr: testserver.StartRedis(t, testserver.RedisOptions{}).Addr()}
		},
		"cluster": func(t *testing.T) redis.Options { return redis.Options{Addr: testserver.StartCluster(t).Addrs()[0]} },
		"sentinel": func(t *testing.T) redis.Options {
			return redis.Options{Addrs: testserver.StartSentinel(t).Addrs(), MasterName: testserver.PrimaryName}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := start(t)
			o.CacheBytes = 1 << 20
			plain, c, spans := open(t, o)
			for _, key := range []string{"a", "b", "c"} { // one key on each of the three masters
				spans.Reset()
				want := callEverything(t, c, key)
				info := redis.NewCmd("INFO", "server")
				require.NoError(t, plain.Do(t.Context(), redis.NewTx(redis.Get(key), info)))
				server, err := info.Text()
				require.NoError(t, err)
				var names []string
				for _, span := range spans.Ended() {
					names = append(names, span.Name())
					all := map[string]string{}
					for _, a := range span.Attributes() {
						all[string(a.Key)] = a.Value.String()
					}
					require.Equal(t, "127.0.0.1", all["server.address"], span.Name())
					require.True(t, strings.Contains(server, "tcp_port:"+all["server.port"]+"\r"), "%s: %v", span.Name(), all)
				}
				require.Equal(t, want, names)
			}
		})
	}
}

// callEverything uses key in every kind of call and returns the expected span names.
func callEverything(t *testing.T, c *fdotel.Client, key string) []string {
	ctx, done := t.Context(), make(told, 1)
	require.NoError(t, c.Do(ctx, redis.Set(key, 1)))
	_, err := c.RunScript(ctx, redis.NewScript("return 1"), []string{key})
	require.NoError(t, err)
	for range 2 {
		require.NoError(t, c.Cached(time.Hour).Do(ctx, redis.Get(key)))
	}
	require.NoError(t, c.DoBatch(ctx, []*redis.Cmd{redis.Get(key), redis.Incr(key)}, nil))
	require.NoError(t, c.TrySubmit(redis.Incr(key), done))
	require.NoError(t, <-done)
	require.NoError(t, c.Stream().Do(ctx, redis.Get(key)))
	require.NoError(t, c.Stream().Submit(ctx, redis.Incr(key), done))
	require.NoError(t, <-done)
	require.NoError(t, c.Blocking(ctx, redis.NewCmd("BLPOP", "{"+key+"}list", 0.01)))
	require.NoError(t, c.Watch(ctx, func(tx *redis.Conn) error {
		return tx.Do(ctx, redis.NewTx(redis.Get(key), redis.Incr(key)))
	}, key))
	conn, err := c.Lend(ctx)
	require.NoError(t, err)
	defer conn.Close()
	require.NoError(t, conn.Do(ctx, redis.Get(key)))
	require.NoError(t, conn.Do(ctx, redis.Del(key)))
	return strings.Fields("SET EVALSHA GET GET PIPELINE INCR GET INCR BLPOP MULTI WATCH GET DEL")
}
