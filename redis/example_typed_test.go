package redis_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// The examples in this file share a client and a context.
var (
	c   *redis.Client
	ctx = context.Background()
)

func Example_cache() {
	name, err := c.Get(ctx, "name:1")
	if errors.Is(err, redis.Nil) {
		if name, err = fromDatabase(ctx, "1"); err == nil {
			err = c.SetEx(ctx, "name:1", name, time.Hour)
		}
	}
	fmt.Println(name, err)
}

func Example_lock() {
	unlock := redis.NewScript(`return redis.call("GET", KEYS[1]) == ARGV[1] and redis.call("DEL", KEYS[1])`)
	token := rand.Text()
	if ok, err := c.SetNX(ctx, "lock", token, 30*time.Second); !ok {
		log.Println("not locked:", err)
		return
	}
	defer c.RunScript(ctx, unlock, []string{"lock"}, token)
	fmt.Println("working")
}

func Example_leaderboard() {
	if _, err := c.ZIncrBy(ctx, "scores", 25, "ann"); err != nil {
		log.Fatal(err)
	}
	fmt.Println(c.ZRevRangeWithScores(ctx, "scores", 0, 9))
}

func Example_listWorker() {
	for {
		job, err := c.BLPop(ctx, redis.Forever, "jobs")
		if err != nil {
			log.Println(err)
			return
		}
		fmt.Println("running", job.Value)
	}
}

func ExamplePipeline() {
	p := c.Pipeline()
	n := p.Incr("visits")
	p.Expire("visits", time.Hour)
	err := p.Exec(ctx)
	fmt.Println(n.Val(), n.Err(), err)
}

func ExamplePipeline_watch() {
	err := c.Watch(ctx, func(tx *redis.Conn) error {
		name, err := tx.Get(ctx, "name:1")
		if err != nil {
			return err
		}
		p := tx.TxPipeline()
		p.Set("name:1", "Dr. "+name)
		return p.Exec(ctx)
	}, "name:1")
	fmt.Println(err)
}

func TestTheTypedExamplesAndMigrationTablesWork(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	var err error
	c, err = redis.New(redis.Options{Addr: s.Addr(), CacheBytes: 1 << 20})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	Example_cache()
	Example_lock()
	Example_leaderboard()
	ExamplePipeline()
	ExamplePipeline_watch()
	require.Equal(t, []string{"Dr. Ann", "", "25", "1"},
		[]string{s.Text("GET", "name:1"), s.Text("GET", "lock"), s.Text("ZSCORE", "scores", "ann"), s.Text("GET", "visits")})

	ExamplePipeline_many()
	ExampleClient_DoBatch_many()
	Example_maybeExecuted()
	Example_deduplicate()
	Example_deduplicate()
	require.Equal(t, []string{"1", "1000", "1", "25"},
		[]string{s.Text("GET", "counter:999"), s.Text("LLEN", "numbers"), s.Text("GET", "orders"), s.Text("GET", "{ann}:balance")})

	v, id, ttl, m := "v", "me", time.Minute, map[string]string{"f": "v"}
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
	for key, err := range c.ScanIter(ctx, redis.ScanArgs{Match: "name:*"}) {
		works(key, err)
	}

	stopped := make(chan struct{})
	go func() { defer close(stopped); Example_listWorker() }()
	require.Eventually(t, func() bool { return s.Int("LLEN", "jobs") == 0 }, time.Minute, time.Millisecond)
	_ = c.Close()
	<-stopped
}
