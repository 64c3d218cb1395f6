package redis_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// The snippets in the package comment.
var _ = func(ctx context.Context, payload []byte) error {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		return err
	}
	defer c.Close()

	name, err := c.Get(ctx, "name:1")
	if errors.Is(err, redis.Nil) {
		name, err = "anonymous", nil
	}
	fmt.Println(name, err)

	p := c.Pipeline()
	visits := p.Incr("visits")
	p.Expire("visits", time.Hour)
	if err := p.Exec(ctx); err != nil {
		return err
	}
	fmt.Println(visits.Val())

	{
		p, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "jobs"})
		if err != nil {
			return err
		}
		err = p.Push(ctx, payload)
		return err
	}
}

// The snippet in the comment of Struct.
var _ = func(ctx context.Context, c *redis.Client) {
	type user struct {
		Name string `redis:"name"`
	}
	u, err := redis.Ask(ctx, c, redis.HGetAll("user:1"), redis.Struct[user])
	fmt.Println(u, err)
}

var atomically = redis.NewScript(`return redis.call("INCRBY", KEYS[1], ARGV[1])`)

// This test runs the calls that docs/redis/MIGRATING.md recommends against a real server.
func TestMigrationGuideCallsWork(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	c, err := redis.New(redis.Options{Addr: s.Addr(), CacheBytes: 1 << 20})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	ctx := t.Context()
	v := "v"
	id := "me"
	ttl := time.Minute
	m, ann := map[string]any{"did": "log in"}, user{Name: "Ann"}
	is := func(want any) func(got any, err error) {
		return func(got any, err error) {
			t.Helper()
			require.NoError(t, err)
			require.EqualValues(t, want, got)
		}
	}
	require.NoError(t, c.Do(ctx, redis.SetEX("k", v, time.Minute)))
	is("v")(redis.Ask(ctx, c, redis.Get("k"), (*redis.Cmd).Text))
	is("v")(redis.Ask(ctx, c.Cached(time.Minute), redis.Get("k"), (*redis.Cmd).Text))
	is(1)(redis.Ask(ctx, c, redis.Incr("n"), (*redis.Cmd).Int64))
	require.NoError(t, c.Do(ctx, redis.Incr("n").AllowReplay()))
	is(true)(c.SetNX(ctx, "lock", id, ttl))
	require.NoError(t, c.Do(ctx, redis.HSet("h", ann)))
	got, err := redis.Ask(ctx, c, redis.HGetAll("h"), redis.Struct[user])
	is("Ann")(got.Name, err)
	is(0)(c.HSetStruct(ctx, "h", ann))
	require.NoError(t, c.HGetAllStruct(ctx, "h", &ann))
	all, err := redis.Ask(ctx, c, redis.HGetAll("h"), (*redis.Cmd).StringMap)
	is("Ann")(all["name"], err)
	require.NoError(t, c.Do(ctx, redis.XAdd("s", "*", m)))
	a, b := redis.Incr("a"), redis.Incr("b")
	require.NoError(t, c.Do(ctx, redis.NewTx(a, b)))
	is(1)(a.Int64())
	require.NoError(t, c.DoBatch(ctx, []*redis.Cmd{a, b}, nil))
	is(2)(b.Int64())
	for key, err := range c.ScanIter(ctx, redis.ScanArgs{Match: "user:*"}) {
		t.Error(key, err)
	}
	require.ErrorContains(t, c.Do(ctx, redis.NewCmd("ANY", "k", 1)), "unknown command")
	require.NoError(t, c.Do(ctx, redis.RPush("jobs", 1)))
	require.NoError(t, c.Blocking(ctx, redis.NewCmd("BLPOP", "jobs", 5)))
	sub, err := c.Subscribe(ctx, "news")
	require.NoError(t, err)
	require.NoError(t, sub.Close())
	script := atomically
	_, err = c.RunScript(ctx, script, []string{"n"}, 2)
	require.NoError(t, err)
	args := []any{2}
	_, err = c.RunScript(ctx, atomically, []string{"n"}, args...)
	require.NoError(t, err)
	_, err = c.RunScript(ctx, atomically, []string{"n"}, args)
	require.ErrorIs(t, err, fdengine.ErrNotSent)
	missing := redis.NewCmd("GET", "nothing")
	require.NoError(t, c.Do(ctx, missing))
	_, err = missing.Text()
	require.True(t, err == redis.Nil)
	_, err = c.Incr(ctx, "h")
	require.ErrorContains(t, err, "redis: WRONGTYPE ")
	fn := func(tx *redis.Conn) error { return tx.Do(ctx, redis.NewTx(redis.Incr("n"))) }
	require.NoError(t, c.Watch(ctx, fn, "n"))
	_, err = redis.Ask(ctx, c, redis.Get("nothing"), (*redis.Cmd).Text)
	require.True(t, errors.Is(err, redis.Nil))
	require.NoError(t, c.FlushDB(ctx))
}

func TestMigrationTablesAndListWorkerWork(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	ctx := t.Context()
	c, err := redis.New(redis.Options{Addr: s.Addr(), CacheBytes: 1 << 20})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()

	v := "v"
	id := "me"
	ttl := time.Minute
	m := map[string]string{"f": "v"}
	works := func(got any, err error) {
		t.Helper()
		require.NoError(t, err)
		require.NotEmpty(t, got)
	}
	fn := func(p *redis.Pipeline) error { p.RPush("jobs", "a"); return nil }
	require.NoError(t, errors.Join(c.SetEx(ctx, "k", v, time.Minute), c.Set(ctx, "k", v), c.Pipelined(ctx, fn), c.TxPipelined(ctx, fn)))
	works(c.Get(ctx, "k"))
	works(c.GetBytes(ctx, "k"))
	works(c.WithCache(time.Minute).Get(ctx, "k"))
	works(c.Incr(ctx, "n"))
	works(c.With(redis.CallOptions{Retry: redis.RetryAlways}).Incr(ctx, "n"))
	works(c.SetNX(ctx, "lock", id, ttl))
	works(c.HSetMap(ctx, "h", m))
	works(c.HGetAll(ctx, "h"))
	works(c.XAdd(ctx, redis.XAddArgs{Stream: "s", Fields: m}))
	works(c.BLPop(ctx, 5*time.Second, "jobs"))
	works(c.RunScript(ctx, atomically, []string{"n"}, 2))
	require.NoError(t, c.Set(ctx, "name:1", "Ann"))
	for key, err := range c.ScanIter(ctx, redis.ScanArgs{Match: "name:*"}) {
		works(key, err)
	}

	stopped := make(chan struct{})
	go func() { defer close(stopped); runJobs(ctx, c) }()
	require.Eventually(t, func() bool { return s.Int("LLEN", "jobs") == 0 }, time.Minute, time.Millisecond)
	_ = c.Close()
	<-stopped
}
