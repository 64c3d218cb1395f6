package fdotel_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/codes"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/goleak"

	fdotel "github.com/fdengine/fullduplex/contrib/otel"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type told chan error

func (c told) Complete(_ fdengine.Command, err error) { c <- err }

func TestSpansFollowSemanticConventions(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	spans := tracetest.NewSpanRecorder()
	o := redis.Options{Addr: s.Addr()}
	plain, err := redis.New(o)
	require.NoError(t, err)
	defer func() { _ = plain.Close(); <-plain.Done() }()
	from := sdk.NewTracerProvider(sdk.WithSpanProcessor(spans))
	c := fdotel.Trace(plain, o, from)
	ctx, parent := from.Tracer("test").Start(context.Background(), "request")

	_, err = redis.Ask(ctx, c, redis.Get("nothing"), (*redis.Cmd).Text)
	require.ErrorIs(t, err, redis.Nil)
	require.NoError(t, c.DoBatch(ctx, []*redis.Cmd{redis.Set("a", 1), redis.Set("b", "secret")}, nil))
	require.NoError(t, c.Do(ctx, redis.NewTx(redis.Get("a"), redis.Incr("a"))))
	require.Error(t, c.Do(ctx, redis.Incr("b")))
	require.NoError(t, c.Blocking(ctx, redis.NewCmd("BLPOP", "list", 0.001)))
	done := make(told)
	require.NoError(t, c.Submit(ctx, redis.Get("a"), done))
	require.NoError(t, <-done)
	require.NoError(t, c.Close())
	require.ErrorIs(t, c.Submit(ctx, redis.Get("a"), done), fdengine.ErrClosed)

	var names []string
	for _, span := range spans.Ended() {
		require.Equal(t, trace.SpanKindClient, span.SpanKind())
		require.Equal(t, parent.SpanContext().SpanID(), span.Parent().SpanID())
		all := map[string]string{}
		for _, a := range span.Attributes() {
			all[string(a.Key)] = a.Value.String()
		}
		require.Equal(t, "redis", all["db.system.name"])
		require.Equal(t, "0", all["db.namespace"])
		require.Equal(t, s.Addr(), all["server.address"]+":"+all["server.port"])
		require.Equal(t, span.Name(), all["db.operation.name"])
		require.Equal(t, all["error.type"] != "", span.Status().Code == codes.Error)
		require.NotContains(t, fmt.Sprint(all), "secret")
		names = append(names, span.Name()+" "+all["db.operation.batch.size"]+all["db.response.status_code"]+all["error.type"])
	}
	require.Equal(t, []string{"GET ", "PIPELINE SET 2", "MULTI 2", "INCR ERRERR", "BLPOP ", "GET ", "GET not sent"}, names)
}
