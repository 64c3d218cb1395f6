package redis_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// Sentinels have their own TLS settings and credentials.
func ExampleNew_sentinelTLS() {
	pem, err := os.ReadFile("ca.pem")
	if err != nil {
		log.Fatal(err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	if !config.RootCAs.AppendCertsFromPEM(pem) {
		log.Fatal("no certificate in ca.pem")
	}
	c, err := redis.New(redis.Options{
		Addrs:            []string{"sentinel-1:26379", "sentinel-2:26379", "sentinel-3:26379"},
		MasterName:       "main",
		TLS:              config,
		Password:         os.Getenv("REDIS_PASSWORD"),
		SentinelTLS:      config,
		SentinelPassword: os.Getenv("SENTINEL_PASSWORD"),
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	fmt.Println(c.Ping(ctx))
}

func ExamplePipeline_many() {
	p := c.Pipeline()
	counts := make([]*redis.Result[int64], 1000)
	for i := range counts {
		counts[i] = p.Incr(fmt.Sprint("counter:", i))
	}
	if err := p.Exec(ctx); err != nil {
		log.Println("first failure:", err)
	}
	fmt.Println(counts[999].Val(), counts[999].Err())
}

func ExampleClient_DoBatch_many() {
	cmds := make([]*redis.Cmd, 1000)
	for i := range cmds {
		cmds[i] = redis.NewCmd("RPUSH", "numbers", i)
	}
	errs := make([]error, len(cmds)) // one for each command
	if err := c.DoBatch(ctx, cmds, errs); err != nil {
		log.Println("first failure:", err)
	}
	fmt.Println(cmds[999].Int64())
}

// The fate of an error reports whether the command may have run.
func Example_maybeExecuted() {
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
}

// An idempotency key makes an increment safe to retry for a day.
func Example_deduplicate() {
	credit := redis.NewScript(`
		if redis.call("EXISTS", KEYS[2]) == 0 then
			redis.call("INCRBY", KEYS[1], ARGV[1])
			redis.call("SET", KEYS[2], 1, "EX", 86400)
		end
		return 1`).AllowReplay()
	_, err := c.RunScript(ctx, credit, []string{"{ann}:balance", "{ann}:payment:17"}, 25)
	fmt.Println(err)
}

// Client-side sharding over independent servers.
func Example_sharding() {
	clients := map[string]*redis.Client{}
	for name, addr := range map[string]string{"a": "redis-a:6379", "b": "redis-b:6379"} {
		c, err := redis.New(redis.Options{Addr: addr})
		if err != nil {
			log.Fatal(err)
		}
		defer c.Close()
		clients[name] = c
	}
	shards, err := cluster.NewShards(clients)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(shards.For([]byte("name:1")).Get(ctx, "name:1"))
}
