package redis_test

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// SubmitAll sends a sequence of commands of any length, here one for each line of standard input.
func ExampleClient_submitAll() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	lines := func(yield func(*redis.Cmd) bool) {
		for in := bufio.NewScanner(os.Stdin); in.Scan() && yield(redis.RPush("lines", in.Text())); {
		}
	}
	for cmd, err := range fdengine.SubmitAll(context.Background(), c, lines) {
		if err != nil {
			log.Println(cmd, err)
		}
	}
}

// If the first command fails because its connection is lost while the second is still queued, the
// second is not sent. Outside a Stream it would be sent on the next connection.
func ExampleClient_Stream() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	s := c.Stream()
	ctx, all := context.Background(), new(pushes)
	for _, step := range []string{"opened", "closed"} {
		cmd := redis.RPush("door", step)
		all.Add(1)
		if err := s.Submit(ctx, cmd, all); err != nil {
			all.Complete(cmd, err) // fdengine.ErrStreamBroken, until s.Reset
		}
	}
	all.Wait()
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

// take subtracts ARGV[1] from a stock counter. If the stock is too low, it changes nothing and
// returns -1.
var take = redis.NewScript(`
	if tonumber(redis.call("GET", KEYS[1]) or 0) < tonumber(ARGV[1]) then return -1 end
	return redis.call("DECRBY", KEYS[1], ARGV[1])`)

func ExampleClient_RunScript_stock() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	reply, err := c.RunScript(context.Background(), take, []string{"stock"}, 2)
	if err != nil {
		log.Fatal(err) // fdengine.FateOf(err) reports whether the script may have run
	}
	fmt.Println(reply.Int64())
}
