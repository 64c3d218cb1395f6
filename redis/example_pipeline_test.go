package redis_test

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

func ExamplePipeline() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	p := c.Pipeline()
	n := p.Incr("visits")
	p.Expire("visits", time.Hour)
	err = p.Exec(ctx)
	fmt.Println(n.Val(), n.Err(), err)
	// Output on an empty server:
	// 1 <nil> <nil>
}

func ExamplePipeline_many() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	p := c.Pipeline()
	counts := make([]*redis.Result[int64], 1000)
	for i := range counts {
		counts[i] = p.Incr(fmt.Sprint("counter:", i))
	}
	if err := p.Exec(ctx); err != nil {
		log.Println("first failure:", err)
	}
	fmt.Println(counts[999].Val(), counts[999].Err())
	// Output on an empty server:
	// 1 <nil>
}

func ExamplePipeline_Start() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	report := func(err error) {
		if err != nil {
			log.Println("first failure of a pipeline:", err)
		}
	}

	p := c.Pipeline()
	var started []*redis.StartedPipeline
	for i := range 100_000 {
		p.RPush("jobs", fmt.Sprint("job ", i))
		if p.Len() == 250 {
			started = append(started, p.Start(ctx)) // p is empty again
		}
		if len(started) == 16 { // bounds the memory of the results
			report(started[0].Wait())
			started = started[1:]
		}
	}
	for _, s := range append(started, p.Start(ctx)) {
		report(s.Wait())
	}
}

func ExamplePipeline_Borrow() {
	ctx := context.Background()
	c, invalid := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if invalid != nil {
		log.Fatal(invalid)
	}
	defer c.Close()
	images := map[string][]byte{"front": make([]byte, 1<<20), "back": make([]byte, 1<<20)}

	p := c.Pipeline().Borrow()
	for name, image := range images {
		p.SetBytes(name, image)
	}
	if err := p.Exec(ctx); err != nil {
		log.Println("do not reuse these buffers:", err)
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

func ExampleClient_DoBatch_many() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	cmds := make([]*redis.Cmd, 1000)
	for i := range cmds {
		cmds[i] = redis.NewCmd("RPUSH", "numbers", i)
	}
	errs := make([]error, len(cmds)) // one for each command
	if err := c.DoBatch(ctx, cmds, errs); err != nil {
		log.Println("first failure:", err)
	}
	fmt.Println(cmds[999].Int64())
	// Output on an empty server:
	// 1000 <nil>
}

// Submit many commands asynchronously, then wait for all of them.
func ExampleClient_Submit() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	var all sync.WaitGroup
	done := fdengine.CompletionFunc(func(cmd fdengine.Command, err error) {
		if err != nil {
			log.Println(cmd, fdengine.FateOf(err), err)
		}
		all.Done()
	})
	for i := range 1000 {
		cmd := redis.RPush("jobs", i)
		all.Add(1)
		if err := c.Submit(context.Background(), cmd, done); err != nil {
			done(cmd, err) // it was not queued
		}
	}
	all.Wait()
}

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

func ExampleClient_Fire() {
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	c.Fire(redis.Incr("page:views"))
	if _, err := c.Shutdown(context.Background()); err != nil {
		log.Fatal(err)
	}
	fmt.Println("dropped:", c.Stats().Fire.Dropped)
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
	var all sync.WaitGroup
	done := fdengine.CompletionFunc(func(cmd fdengine.Command, err error) {
		if err != nil {
			log.Println(cmd, fdengine.FateOf(err), err)
		}
		all.Done()
	})
	for _, step := range []string{"opened", "closed"} {
		cmd := redis.RPush("door", step)
		all.Add(1)
		if err := s.Submit(context.Background(), cmd, done); err != nil {
			done(cmd, err) // fdengine.ErrStreamBroken, until s.Reset
		}
	}
	all.Wait()
}
