package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// user is stored as a hash. Its struct tags are the same as for go-redis.
type user struct {
	Name  string    `redis:"name"`
	Since time.Time `redis:"since"`
}

func ExampleAsk() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	fmt.Println(c.Do(ctx, redis.SetEX("greeting", "hello", time.Minute)))
	fmt.Println(redis.Ask(ctx, c, redis.Get("greeting"), (*redis.Cmd).Text))
	fmt.Println(redis.Ask(ctx, c, redis.IncrBy("visits", 2), (*redis.Cmd).Int64))
	fmt.Println(c.Do(ctx, redis.HSet("user:1", user{"Ann", time.Now()})))
	fmt.Println(redis.Ask(ctx, c, redis.HGetAll("user:1"), redis.Struct[user]))
	fmt.Println(redis.Ask(ctx, c, redis.HGetAll("user:1"), (*redis.Cmd).StringMap))
	fmt.Println(redis.Ask(ctx, c, redis.XAdd("log", "*", "user", 1, "did", "log in"), (*redis.Cmd).Text))
	for key, err := range c.ScanIter(ctx, redis.ScanArgs{Match: "user:*"}) {
		fmt.Println(key, err)
	}
}

// Send several commands at once, either as an atomic transaction or as a batch of independent
// commands.
func ExampleClient_DoBatch() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	a, b := redis.Incr("a"), redis.Incr("b")
	if err := c.Do(ctx, redis.NewTx(a, b)); err != nil {
		log.Fatal(err)
	}
	fmt.Println(a.Int64())
	if err := c.DoBatch(ctx, []*redis.Cmd{a, b}, nil); err != nil {
		log.Fatal(err)
	}
	fmt.Println(b.Int64())
}

var errBusy = errors.New("another one has the lock")

// unlock releases a lock if the caller still owns it.
var unlock = redis.NewScript(`return redis.call("GET", KEYS[1]) == ARGV[1] and redis.call("DEL", KEYS[1])`)

func ExampleClient_SetNX_lock() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	taken, err := c.SetNX(ctx, "lock", "me", 30*time.Second)
	if err == nil && !taken {
		err = errBusy
	}
	if err != nil {
		log.Fatal(err) // with fdengine.MaybeExecuted, the lock may be held until it expires
	}
	defer c.RunScript(ctx, unlock, []string{"lock"}, "me")
	fmt.Println("working")
}

func fromDatabase(context.Context, string) (string, error) { return "Ann", nil }
func toDatabase(context.Context, string, string) error     { return nil }

// name is cachedName with hand-built commands.
func name(ctx context.Context, c *redis.Client, id string) (string, error) {
	get := redis.Get("name:" + id).FailFast().WithTimeout(50 * time.Millisecond)
	name, err := redis.Ask(ctx, c, get, (*redis.Cmd).Text)
	if err == nil {
		return name, nil
	}
	if name, err = fromDatabase(ctx, id); err == nil {
		_ = c.Do(ctx, redis.SetEX("name:"+id, name, time.Minute).FailFast()) // a failure only costs another miss
	}
	return name, err
}

// cachedName reads a name from the cache, and falls back to the database on a miss or if the cache
// is unreachable.
func cachedName(ctx context.Context, c *redis.Client, id string) (string, error) {
	cache := c.With(redis.CallOptions{FailFast: true, Timeout: 50 * time.Millisecond})
	name, err := cache.Get(ctx, "name:"+id)
	if err == nil {
		return name, nil
	}
	if name, err = fromDatabase(ctx, id); err == nil {
		_ = cache.SetEx(ctx, "name:"+id, name, time.Minute) // a failure only costs another miss
	}
	return name, err
}

// rename updates the database and then deletes the cached name. It does not overwrite the cached
// name, because with two concurrent renames the slower one could leave a stale value.
func rename(ctx context.Context, c *redis.Client, id, name string) error {
	if err := toDatabase(ctx, id, name); err != nil {
		return err
	}
	_, err := c.With(redis.CallOptions{Retry: redis.RetryAlways}).Del(ctx, "name:"+id)
	return err
}

// Use Redis as a cache in front of a database.
func ExampleCallOptions() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	fmt.Println(cachedName(ctx, c, "1"))
	fmt.Println(name(ctx, c, "1"))
	fmt.Println(rename(ctx, c, "1", "Bea"))
}

// logged is an Observer that logs each sample, in place of a real metrics exporter.
type logged struct{}

func (logged) Observe(e fdengine.Event) {
	for _, s := range e.Samples {
		log.Println(s.Command, s.Took, s.Fate, s.Err)
	}
}

// An Observer receives events for all commands. The module contrib/prometheus has an Observer that
// builds histograms from them.
func ExampleOptions_observer() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379", Engine: fdengine.Options{Observer: logged{}}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	fmt.Println(c.Do(context.Background(), redis.Incr("visits")))
}
