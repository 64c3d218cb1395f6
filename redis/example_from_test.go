package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

var atomically = redis.NewScript(`return redis.call("INCRBY", KEYS[1], ARGV[1])`)

// This test runs the calls that docs/MIGRATING.md recommends against a real server.
func TestMigrationGuideCallsWork(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	c, err := redis.New(redis.Options{Addr: s.Addr(), CacheBytes: 1 << 20})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	ctx, v, id, ttl := t.Context(), "v", "me", time.Minute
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

// Hot keys are read from the memory of this process until they change.
func ExampleClient_WithCache() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379", CacheBytes: 64 << 20})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	hot := c.WithCache(10 * time.Minute)
	fmt.Println(hot.HGetAll(context.Background(), "settings"))
	fmt.Printf("%+v\n", c.Stats().Cache)
}

// The client follows the primary across failovers, given a list of servers, Sentinels or cluster
// nodes.
func ExampleNew_failover() {
	several := redis.Options{Addrs: []string{"10.0.0.1:6379", "10.0.0.2:6379"}} // a primary and its replicas
	sentinels := redis.Options{Addrs: []string{"10.0.0.1:26379", "10.0.0.2:26379"}, MasterName: "main"}
	for _, o := range []redis.Options{several, sentinels} {
		c, err := redis.New(o)
		if err != nil {
			log.Fatal(err)
		}
		defer c.Close()
	}
	nodes := redis.Options{Addrs: []string{"10.0.0.1:7000", "10.0.0.2:7000"}} // any subset of the cluster's nodes
	c, err := redis.NewCluster(nodes)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
}
