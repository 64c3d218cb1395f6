package redis_test

import (
	"context"
	"errors"
	"log"
	"time"

	"github.com/fdengine/fullduplex/redis"
)

func ExampleClient_Subscribe_gaps() {
	ctx := context.Background()
	c, invalid := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if invalid != nil {
		log.Fatal(invalid)
	}
	defer c.Close()

	sub, err := c.Subscribe(ctx, "news")
	if err != nil {
		log.Fatal(err)
	}
	defer sub.Close()
	for m := range sub.Channel() {
		if m.Missed != nil {
			log.Println("messages may be missing:", m.Missed.Cause)
			continue
		}
		log.Printf("%s: %s", m.Channel, m.Payload)
	}
	log.Println("subscription closed:", sub.Err())
}

func ExampleClient_Blocking_move() {
	ctx := context.Background()
	c, invalid := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if invalid != nil {
		log.Fatal(invalid)
	}
	defer c.Close()

	pop := redis.NewCmd("BLMOVE", "{tasks}", "{tasks}:active", "LEFT", "RIGHT", 0)
	err := c.Blocking(ctx, pop)
	log.Println(err)
}

func ExampleClient_Watch_double() {
	ctx := context.Background()
	c, invalid := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if invalid != nil {
		log.Fatal(invalid)
	}
	defer c.Close()

	err := c.Watch(ctx, func(tx *redis.Conn) error {
		n, err := redis.Ask(ctx, tx, redis.Get("n"), (*redis.Cmd).Int64)
		if err != nil {
			return err
		}
		return tx.Do(ctx, redis.NewTx(redis.Set("n", 2*n)))
	}, "n")
	log.Println(err)
}

func ExampleClient_DoAndWait() {
	ctx := context.Background()
	c, invalid := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if invalid != nil {
		log.Fatal(invalid)
	}
	defer c.Close()

	acks, err := c.DoAndWait(ctx, redis.Incr("orders"), redis.WaitOptions{Replicas: 1, Timeout: time.Second})
	if errors.Is(err, redis.ErrUnconfirmed) {
		log.Printf("written, but only %d replicas confirmed it", acks.Replicas)
	}
	log.Println(err)
}
