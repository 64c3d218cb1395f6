package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/fdengine/fullduplex/redis"
)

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

func ExampleClient_Lend_sequential() {
	ctx := context.Background()
	c, invalid := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if invalid != nil {
		log.Fatal(invalid)
	}
	defer c.Close()

	conn, err := c.Lend(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	for i := range 1000 {
		if err := conn.Set(ctx, fmt.Sprint("row:", i), "done"); err != nil {
			log.Println("stopped at row", i, err)
			return
		}
	}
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

func ExamplePipeline_watch() {
	ctx := context.Background()
	c, invalid := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if invalid != nil {
		log.Fatal(invalid)
	}
	defer c.Close()
	if err := c.Set(ctx, "name:1", "Ann"); err != nil {
		log.Fatal(err)
	}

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
	fmt.Println(c.Get(ctx, "name:1"))
	// Output on an empty server:
	// <nil>
	// Dr. Ann <nil>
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

// A gateway adds the channels of all its users to one subscription.
func ExampleClient_Subscribe_gateway() {
	ctx := context.Background()
	c, invalid := redis.New(redis.Options{Addr: "localhost:6379"})
	if invalid != nil {
		log.Fatal(invalid)
	}
	defer c.Close()

	sub, err := c.Subscribe(ctx) // one connection for all users
	if err != nil {
		log.Fatal(err)
	}
	defer sub.Close()
	join := func(user string) error { return sub.Subscribe(ctx, "user:"+user) }
	leave := func(user string) error { return sub.Unsubscribe(ctx, "user:"+user) }

	fmt.Println(join("ada"), join("bob"), leave("bob"))
	fmt.Println(c.Publish(ctx, "user:ada", "hello"))
	m, err := sub.Receive(ctx)
	fmt.Println(m.Channel, string(m.Payload), err)
	// Output on an empty server:
	// <nil> <nil> <nil>
	// 1 <nil>
	// user:ada hello <nil>
}

// A dedicated connection can change its state without affecting other callers.
func ExampleClient_Lend() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	own, err := c.Lend(ctx)
	if err != nil {
		log.Fatal(err)
	}
	defer own.Close()
	if err := own.Do(ctx, redis.NewCmd("SELECT", 1)); err != nil {
		log.Fatal(err)
	}
	fmt.Println(redis.Ask(ctx, own, redis.NewCmd("DBSIZE"), (*redis.Cmd).Int64))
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
