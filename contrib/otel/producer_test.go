package fdotel_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/codes"
	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestProducerSpansShowReplaysLostLanesAndLosses(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	proxy := relay.Start(t, server.Addr(), relay.Options{})
	_, c, recorder := open(t, redis.Options{Addr: proxy.Addr()})
	p, err := redis.NewListProducer(c.Client, redis.ProducerOptions{Key: "jobs", Lanes: 1})
	require.NoError(t, err)
	push := func() { require.NoError(t, p.Push(t.Context(), "secret")) }

	push()
	lane := server.Text("EVAL", "return redis.call('KEYS', 'jobs:producer:*')[1]", "0")
	earlier := server.Text("GET", lane)
	proxy.Each(func(l *relay.Link) { l.Lanes(relay.Replies)[0].CutAfter(1, memnet.Cut{Drop: true}) })
	push()
	// Roll back the producer's deduplication key, as a failover to a lagging replica would.
	server.Text("SET", lane, earlier)
	push()
	server.Text("DEL", lane)
	push()
	_, err = p.Shutdown(t.Context())
	require.ErrorAs(t, err, new(*redis.LossError))

	spans := map[string][]sdk.ReadOnlySpan{}
	for _, span := range recorder.Ended() {
		spans[span.Name()] = append(spans[span.Name()], span)
		require.NotContains(t, fmt.Sprint(span.Status(), span.Attributes()), "secret")
	}
	require.Len(t, spans["PRODUCER PUSH"], 4)
	require.Len(t, spans["PRODUCER OPEN"], 2)
	require.GreaterOrEqual(t, len(spans["PRODUCER BATCH"]), 4)
	for name, status := range map[string]codes.Code{
		"PRODUCER DEDUPLICATED": codes.Unset, "PRODUCER LOSS": codes.Error, "PRODUCER LANE LOST": codes.Error,
	} {
		require.Len(t, spans[name], 1, name)
		require.Equal(t, status, spans[name][0].Status().Code, name)
		require.True(t, spans[name][0].Parent().IsValid(), name)
	}
	require.Contains(t, spans["PRODUCER LANE LOST"][0].Status().Description, redis.ErrLaneLost.Error())
}
