package redis

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestEqualsFailsOverFromFullOrDeadServer(t *testing.T) {
	t.Parallel()
	one, two := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	to := func(s *testserver.Redis) *Client {
		o := Options{Addr: s.Addr()}
		o.Engine.MaxOutage = testserver.ShortTimeout
		return awaitConnected(t, connect(t, o))
	}
	a, b := to(one), to(two)
	e, err := cluster.NewEquals(Recognise, a, b)
	require.NoError(t, err)
	one.Text("CONFIG", "SET", "maxmemory", "1")
	at, err := e.Do(t.Context(), RPush("jobs", "1"))
	require.NoError(t, err)
	require.Same(t, b, at)

	_, err = e.Do(t.Context(), HSet("jobs", "f", "v"))
	require.Equal(t, "WRONGTYPE", codeOf(err), "it would be wrong elsewhere too")
	_, err = e.Do(t.Context(), NewCmd("EVAL", "redis.call('RPUSH', KEYS[1], 'x') return redis.error_reply('OOM mine')", 1, "jobs"))
	require.Equal(t, "OOM", codeOf(err))

	one.Text("CONFIG", "SET", "maxmemory", "0")
	two.Kill9()
	require.Eventually(t, func() bool { return b.Stats().Engine.LastError != "" }, time.Minute, time.Millisecond, "else it may have run there")
	at, err = e.Do(t.Context(), RPush("jobs", "2"))
	require.NoError(t, err)
	require.Same(t, a, at)
	require.Equal(t, "1", one.Text("LLEN", "jobs"))
}
