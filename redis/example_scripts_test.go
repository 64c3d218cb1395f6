package redis_test

import (
	"context"
	"fmt"
	"log"

	"github.com/fdengine/fullduplex/redis"
)

// This script has one write and returns no error of its own, so it meets the conditions of the mark.
func ExampleScript_RefusedWhole() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	push := redis.NewScript(`return redis.call("RPUSH", KEYS[1], ARGV[1])`).RefusedWhole()
	reply, err := c.RunScript(ctx, push, []string{"mail"}, "welcome")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(reply.Int64())
	// Output on an empty server:
	// 1 <nil>
}
