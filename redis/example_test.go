package redis_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

func Example() {
	ctx := context.Background()
	o, err := redis.ParseURL("redis://localhost:6379/0?client_name=shop")
	if err != nil {
		log.Fatal(err)
	}
	c, err := redis.New(o) // share one client among all goroutines
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	if err := c.SetEx(ctx, "greeting", "hello", time.Minute); err != nil {
		log.Fatal(err)
	}
	greeting, err := c.Get(ctx, "greeting")
	if err != nil {
		log.Fatal(err)
	}
	name, err := c.Get(ctx, "name:1")
	if errors.Is(err, redis.Nil) { // the key does not exist
		name = "stranger"
	} else if err != nil {
		log.Fatal(err)
	}
	fmt.Println(greeting, name)

	visits, err := c.Incr(ctx, "visits")
	if err != nil {
		log.Fatal(err) // fdengine.FateOf(err) reports whether the visit may have been counted
	}
	fmt.Println("visits:", visits)
	// Output on an empty server:
	// hello stranger
	// visits: 1
}

func Example_quickStart() {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	n, err := c.Incr(context.Background(), "visits")
	if err != nil {
		log.Fatalf("%v (fate: %v)", err, fdengine.FateOf(err)) // NotSent, MaybeExecuted or Answered
	}
	log.Println("visit", n)
}

func ExampleOpen_counter() {
	ctx := context.Background()
	c, err := redis.Open(ctx, redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	visits, err := c.Incr(ctx, "visits")
	if err != nil {
		log.Fatalln("fate:", fdengine.FateOf(err), "error:", err) // "not sent" is safe to repeat, "maybe executed" is not
	}
	log.Println("visits:", visits)
	// Output on an empty server:
	// visits: 1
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

// user is stored as a hash. Its struct tags are the same as for go-redis.
type user struct {
	Name  string    `redis:"name"`
	Since time.Time `redis:"since"`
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

// The fate of an error reports whether the command may have run.
func Example_maybeExecuted() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	n, err := c.Incr(ctx, "orders")
	switch fate := fdengine.FateOf(err); {
	case err == nil:
		fmt.Println("order", n)
	case fate == fdengine.NotSent:
		fmt.Println("not counted, safe to retry:", err)
	case fate == fdengine.MaybeExecuted:
		fmt.Println("counted once or not at all:", err)
	default:
		fmt.Println("error reply:", err)
	}
	// Output on an empty server:
	// order 1
}

// An idempotency key makes an increment safe to retry for a day.
func Example_deduplicate() {
	ctx := context.Background()
	c, invalid := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if invalid != nil {
		log.Fatal(invalid)
	}
	defer c.Close()

	credit := redis.NewScript(`
		if redis.call("EXISTS", KEYS[2]) == 0 then
			redis.call("INCRBY", KEYS[1], ARGV[1])
			redis.call("SET", KEYS[2], 1, "EX", 86400)
		end
		return 1`).AllowReplay()
	_, err := c.RunScript(ctx, credit, []string{"{ann}:balance", "{ann}:payment:17"}, 25)
	fmt.Println(err)

	_, err = c.RunScript(ctx, credit, []string{"{ann}:balance", "{ann}:payment:17"}, 25) // changes nothing
	fmt.Println(err)
	fmt.Println(c.Get(ctx, "{ann}:balance"))
	// Output on an empty server:
	// <nil>
	// <nil>
	// 25 <nil>
}

func Example_leaderboard() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	if _, err := c.ZIncrBy(ctx, "scores", 25, "ann"); err != nil {
		log.Fatal(err)
	}
	fmt.Println(c.ZRevRangeWithScores(ctx, "scores", 0, 9))
	// Output on an empty server:
	// [{25 ann}] <nil>
}

func Example_lock() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	unlock := redis.NewScript(`return redis.call("GET", KEYS[1]) == ARGV[1] and redis.call("DEL", KEYS[1])`)
	token := rand.Text()
	if ok, err := c.SetNX(ctx, "lock", token, 30*time.Second); !ok {
		log.Println("not locked:", err)
		return
	}
	defer c.RunScript(ctx, unlock, []string{"lock"}, token)
	fmt.Println("working")
	// Output on an empty server:
	// working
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
