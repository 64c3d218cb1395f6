package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/redis"
)

// Log slow calls. This includes blocking commands, and Watch, whose duration covers its callback.
func ExampleClient_WithInterceptors_slowLog() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	slowLog := redis.Interceptor{
		After: func(ctx context.Context, call *redis.Call, err error) {
			if took := time.Since(call.Start); took > 50*time.Millisecond {
				slog.WarnContext(ctx, "slow Redis call", "name", call.Name, "commands", len(call.Cmds), "server", call.Addr(), "took", took)
			}
		},
	}
	c = c.WithInterceptors(slowLog)
	fmt.Println(c.Incr(context.Background(), "visits"))
}

// keyPrefix returns an interceptor that prefixes every key. It refuses commands such as KEYS, which
// can reach keys without naming them.
func keyPrefix(prefix string) redis.Interceptor {
	return redis.Interceptor{
		Key: func(_ context.Context, key string) string { return prefix + key },
		Before: func(ctx context.Context, call *redis.Call) (context.Context, error) {
			for _, cmd := range call.Cmds {
				switch name := strings.ToUpper(cmd.Name()); name {
				case "KEYS", "SCAN", "RANDOMKEY", "DBSIZE", "FLUSHDB", "FLUSHALL", "SWAPDB", "SORT", "SORT_RO":
					return nil, fmt.Errorf("%s can reach keys without the prefix", name)
				}
			}
			return ctx, nil
		},
	}
}

// Add a prefix to every key. The prefix does not apply to channels, patterns or keys that a script
// builds itself. Replies that name a key, such as that of BLPop, include the prefix. In a cluster
// the prefix must not contain braces, or it would replace the hash tags of the keys.
func ExampleClient_WithInterceptors_keyPrefix() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	shop := c.WithInterceptors(keyPrefix("shop:"))
	fmt.Println(shop.Incr(context.Background(), "visits")) // INCR shop:visits
}

func ExamplePipeline_HGetAllStruct() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	var ann, bob user
	p := c.Pipeline()
	p.HSetStruct("user:1", user{Name: "Ann", Since: time.Now()})
	p.HGetAllStruct("user:1", &ann)
	found := p.HGetAllStruct("user:2", &bob)
	fmt.Println(p.Exec(ctx), ann.Name, errors.Is(found.Err(), redis.Nil))
}

func ExampleNewReply() {
	reply, err := redis.NewReply([]any{"a", "b"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(reply.Strings())
	fmt.Println(redis.NewResult("", redis.Nil).Err())
	// Output:
	// [a b] <nil>
	// redis: nil
}
