package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

func Example() {
	o, err := redis.ParseURL("redis://localhost:6379/0?client_name=jobs")
	if err != nil {
		log.Fatal(err)
	}
	c, err := redis.New(o)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	if err := c.Do(ctx, redis.RPush("jobs", "resize a.jpg")); err != nil {
		log.Fatal(err) // fdengine.FateOf(err) reports whether the job may have been pushed
	}
	text, err := redis.Ask(ctx, c, redis.Get("greeting"), (*redis.Cmd).Text)
	if errors.Is(err, redis.Nil) {
		text, err = "there is no greeting", nil
	}
	fmt.Println(text, err)
}

// The three ways in which a command that must not run twice can fail.
func ExampleIncr() {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	err = c.Do(context.Background(), redis.Incr("visits"))
	switch {
	case err == nil:
		fmt.Println("counted once")
	case errors.Is(err, fdengine.ErrNotSent):
		fmt.Println("not counted:", err)
	case errors.Is(err, fdengine.ErrMaybeExecuted):
		fmt.Println("counted once or not at all:", err)
	default:
		fmt.Println("the server refused:", err)
	}
}

// pushes is a completion callback for many commands.
type pushes struct{ sync.WaitGroup }

func (p *pushes) Complete(cmd fdengine.Command, err error) {
	if err != nil {
		log.Println(cmd, fdengine.FateOf(err), err)
	}
	p.Done()
}

// Submit many commands asynchronously, then wait for all of them.
func ExampleClient_Submit() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	all := new(pushes)
	for i := range 1000 {
		cmd := redis.RPush("jobs", i)
		all.Add(1)
		if err := c.Submit(context.Background(), cmd, all); err != nil {
			all.Complete(cmd, err) // it was not queued
		}
	}
	all.Wait()
}

// OnConnect loads a function library on every new connection, so the current primary always has it.
func ExampleOptions_onConnect() {
	const library = "#!lua name=mine\nredis.register_function('hello', function() return 'hello' end)"
	c, err := redis.New(redis.Options{
		Addrs: []string{"sentinel-1:26379", "sentinel-2:26379"}, MasterName: "mymaster",
		OnConnect: func(ctx context.Context, c *redis.Conn) error {
			return c.Do(ctx, redis.NewCmd("FUNCTION", "LOAD", "REPLACE", library))
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	fmt.Println(redis.Ask(context.Background(), c, redis.NewCmd("FCALL", "hello", 0), (*redis.Cmd).Text))
}

func ExampleClient_Blocking() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	pop := redis.NewCmd("BLPOP", "jobs", 0)
	if err := c.Blocking(ctx, pop); err != nil {
		log.Fatal(err) // context.DeadlineExceeded: nothing was popped
	}
	job, err := pop.Strings()
	fmt.Println(job, err)
}

func ExampleClient_Watch() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	double := func(tx *redis.Conn) error {
		n, err := redis.Ask(ctx, tx, redis.Get("n"), (*redis.Cmd).Int64)
		if err != nil && !errors.Is(err, redis.Nil) {
			return err
		}
		return tx.Do(ctx, redis.NewTx(redis.Set("n", 2*n)))
	}
	for err = redis.ErrTxAborted; errors.Is(err, redis.ErrTxAborted); {
		err = c.Watch(ctx, double, "n")
	}
	fmt.Println(err)
}

func ExampleClient_Subscribe() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	sub, err := c.Subscribe(context.Background(), "news")
	if err != nil {
		log.Fatal(err)
	}
	for m := range sub.Channel() {
		if m.Missed != nil {
			fmt.Println("nothing heard from", m.Missed.From, "to", m.Missed.To)
			continue
		}
		fmt.Printf("%s: %s\n", m.Channel, m.Payload)
	}
	fmt.Println(sub.Err())
}
