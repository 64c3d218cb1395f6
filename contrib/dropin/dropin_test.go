// Package dropin_test tests unmodified third-party Redis clients on package vconn, whose virtual
// connections share one connection to the server.
package dropin_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	redigo "github.com/gomodule/redigo/redis"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/vconn"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func dialer(t *testing.T) *vconn.Dialer {
	d := new(vconn.Dialer)
	t.Cleanup(func() { _ = d.Close() })
	return d
}

func TestGoRedisProgramRunsUnchanged(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	d := dialer(t)
	rdb := goredis.NewClient(&goredis.Options{Addr: s.Addr(), Dialer: d.DialContext})
	defer rdb.Close()
	ctx := t.Context()

	require.NoError(t, rdb.Set(ctx, "k", "v", 0).Err())
	require.Equal(t, "v", rdb.Get(ctx, "k").Val())
	require.ErrorIs(t, rdb.Get(ctx, "none").Err(), goredis.Nil)
	large := make([]byte, 1<<20)
	require.NoError(t, rdb.Set(ctx, "large", large, 0).Err())
	require.Len(t, rdb.Get(ctx, "large").Val(), len(large))

	cmds, err := rdb.Pipelined(ctx, func(p goredis.Pipeliner) error {
		for i := range 1000 {
			p.Incr(ctx, "n")
			p.Get(ctx, fmt.Sprint("none", i%2))
		}
		return nil
	})
	require.ErrorIs(t, err, goredis.Nil)
	require.EqualValues(t, 1000, cmds[1998].(*goredis.IntCmd).Val())
}

func TestRedigoProgramRunsUnchanged(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	d := dialer(t)
	pool := &redigo.Pool{DialContext: func(ctx context.Context) (redigo.Conn, error) {
		return redigo.DialContext(ctx, "tcp", s.Addr(), redigo.DialContextFunc(d.DialContext), redigo.DialReadTimeout(time.Minute))
	}}
	defer pool.Close()
	c := pool.Get()
	defer c.Close()
	require.NoError(t, c.Send("SET", "k", "v"))
	require.NoError(t, c.Send("GET", "k"))
	require.NoError(t, c.Flush())
	_, err := c.Receive()
	require.NoError(t, err)
	v, err := redigo.String(c.Receive())
	require.NoError(t, err)
	require.Equal(t, "v", v)
}

func TestTransactionsAndSubscriptionsOfGoRedisWork(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	rdb := goredis.NewClient(&goredis.Options{Addr: s.Addr(), Dialer: dialer(t).DialContext})
	defer rdb.Close()
	ctx := t.Context()
	var all sync.WaitGroup
	for range 10 {
		all.Go(func() {
			for done := false; !done; {
				err := rdb.Watch(ctx, func(tx *goredis.Tx) error {
					n, err := tx.Get(ctx, "n").Int()
					if err != nil && err != goredis.Nil {
						return err
					}
					_, err = tx.TxPipelined(ctx, func(p goredis.Pipeliner) error { return p.Set(ctx, "n", n+1, 0).Err() })
					return err
				}, "n")
				done = err == nil
				if !done {
					require.ErrorIs(t, err, goredis.TxFailedErr)
				}
			}
		})
	}
	all.Wait()
	require.Equal(t, "10", rdb.Get(ctx, "n").Val())

	sub := rdb.Subscribe(ctx, "c")
	defer sub.Close()
	_, err := sub.Receive(ctx)
	require.NoError(t, err)
	require.NoError(t, rdb.Publish(ctx, "c", "hi").Err())
	require.Equal(t, "hi", (<-sub.Channel()).Payload)
	all.Go(func() { require.NoError(t, rdb.RPush(ctx, "q", "1").Err()) })
	require.Equal(t, []string{"q", "1"}, rdb.BLPop(ctx, 0, "q").Val())
	all.Wait()
}

// On plain sockets, go-redis resends a command when its connection is closed, and so may push a
// value twice. On the connections of package vconn it must not.
func TestNoDuplicatePushWhenServerIsKilled(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{Args: []string{"--appendonly", "yes", "--appendfsync", "always"}})
	rdb := goredis.NewClient(&goredis.Options{Addr: s.Addr(), Dialer: dialer(t).DialContext, PoolSize: 50})
	defer rdb.Close()
	var told sync.Map // maps each pushed value to the error that its push returned
	var all sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	for g := range 50 {
		all.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				id := fmt.Sprint(g, "-", i)
				told.Store(id, rdb.RPush(t.Context(), "log", id).Err())
			}
		})
	}
	for range 3 {
		before := rdb.LLen(t.Context(), "log").Val()
		require.Eventually(t, func() bool { return rdb.LLen(t.Context(), "log").Val() > before+500 }, 20*time.Second, time.Millisecond)
		s.Kill9()
		s.Restart()
	}
	stop()
	all.Wait()

	there := map[string]int{}
	for _, id := range rdb.LRange(t.Context(), "log", 0, -1).Val() {
		there[id]++
		require.Equal(t, 1, there[id], id)
	}
	doubts := 0
	told.Range(func(id, err any) bool {
		if err == nil {
			require.Equal(t, 1, there[id.(string)], id)
		} else {
			require.ErrorIs(t, err.(error), fdengine.ErrMaybeExecuted)
			doubts++
		}
		return true
	})
	t.Logf("%d pushed, %d in doubt", len(there), doubts)
}

func TestGoRedisTLSMustBeConfiguredOnDialer(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{TLS: true, Password: "secret"})
	ping := func(d *vconn.Dialer) error {
		rdb := goredis.NewClient(&goredis.Options{
			Addr: s.TLSAddr(), Password: "secret", TLSConfig: s.TLSConfig(), Dialer: d.DialContext, MaxRetries: -1, ReadTimeout: time.Minute,
		})
		defer rdb.Close()
		return rdb.Ping(t.Context()).Err()
	}
	require.ErrorContains(t, ping(dialer(t)), "the password was not sent; if the server needs TLS")
	d := dialer(t)
	d.Options.TLS = s.TLSConfig()
	require.NoError(t, ping(d))
}

func TestAPushToADeadServerIsReportedAsNotSent(t *testing.T) {
	t.Parallel()
	t.Run("at the read timeout", func(t *testing.T) { pushToDeadServer(t, 0) })
	t.Run("at MaxOutage", func(t *testing.T) { pushToDeadServer(t, 200*time.Millisecond) })
}

func pushToDeadServer(t *testing.T, maxOutage time.Duration) {
	s, d := testserver.StartRedis(t, testserver.RedisOptions{}), dialer(t)
	d.Options.Engine.MaxOutage = maxOutage
	rdb := goredis.NewClient(&goredis.Options{Addr: s.Addr(), Dialer: d.DialContext, MaxRetries: -1, ReadTimeout: time.Minute})
	defer rdb.Close()
	await := func() {
		require.Eventually(t, func() bool { return rdb.Ping(t.Context()).Err() == nil }, time.Minute, time.Millisecond)
	}
	await()
	s.Kill9()
	require.Eventually(t, func() bool { return d.Usage().Shared == 0 }, time.Minute, time.Millisecond)
	for range 2 { // the first push uses the connection from before the kill, the second a new one
		err := rdb.WithTimeout(time.Second).RPush(t.Context(), "q", "a").Err()
		require.ErrorIs(t, err, fdengine.ErrNotSent)
		require.Equal(t, fdengine.NotSent, fdengine.FateOf(err))
	}
	s.Restart()
	await()
	require.Zero(t, s.Int("LLEN", "q"))
}
