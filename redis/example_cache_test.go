package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/fdengine/fullduplex/redis"
)

func Example_cache() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	name, err := c.Get(ctx, "name:1")
	if errors.Is(err, redis.Nil) {
		if name, err = fromDatabase(ctx, "1"); err == nil {
			err = c.SetEx(ctx, "name:1", name, time.Hour)
		}
	}
	fmt.Println(name, err)
	fmt.Println(c.Get(ctx, "name:1")) // now it is cached
	// Output on an empty server:
	// Ann <nil>
	// Ann <nil>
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
