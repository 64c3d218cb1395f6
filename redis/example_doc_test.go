package redis_test

import (
	"context"
	"errors"
	"fmt"
	"time"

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
