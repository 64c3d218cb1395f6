package redis_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// The client follows the primary across failovers, given a list of servers, Sentinels or cluster
// nodes.
func ExampleNew_failover() {
	several := redis.Options{Addrs: []string{"10.0.0.1:6379", "10.0.0.2:6379"}} // a primary and its replicas
	sentinels := redis.Options{Addrs: []string{"10.0.0.1:26379", "10.0.0.2:26379"}, MasterName: "main"}
	for _, o := range []redis.Options{several, sentinels} {
		c, err := redis.New(o)
		if err != nil {
			log.Fatal(err)
		}
		defer c.Close()
	}
	nodes := redis.Options{Addrs: []string{"10.0.0.1:7000", "10.0.0.2:7000"}} // any subset of the cluster's nodes
	c, err := redis.NewCluster(nodes)
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
}

// Sentinels have their own TLS settings and credentials.
func ExampleNew_sentinelTLS() {
	ctx := context.Background()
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

// Client-side sharding over independent servers.
func Example_sharding() {
	ctx := context.Background()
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

func ExampleWithPrimary() {
	ctx := context.Background()
	c, err := redis.NewCluster(redis.Options{Addr: "127.0.0.1:7000", ReplicaReads: true})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	fmt.Println(c.Get(ctx, "name"))                       // from a random synchronized replica
	fmt.Println(c.Get(redis.WithPrimary(ctx), "balance")) // from the primary
}

// An Observer receives events for all commands. The module contrib/prometheus has an Observer that
// builds histograms from them.
func ExampleOptions_observer() {
	logged := fdengine.ObserverFunc(func(e fdengine.Event) {
		for _, s := range e.Samples {
			log.Println(s.Command, s.Took, s.Fate, s.Err)
		}
	})
	c, err := redis.New(redis.Options{Addr: "localhost:6379", Engine: fdengine.Options{Observer: logged}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	fmt.Println(c.Do(context.Background(), redis.Incr("visits")))
}

// A circuit breaker rejects commands at once while the server is down.
func ExampleOptions_breaker() {
	breaker := &cluster.Breaker{After: 2 * time.Second}
	c, err := redis.New(redis.Options{Addr: "localhost:6379", Engine: fdengine.Options{Gate: breaker.Gate, Observer: breaker}})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	fmt.Println(c.Incr(context.Background(), "visits"))
	// Output on an empty server:
	// 1 <nil>
}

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

// A token that expires, as managed services issue it.
func ExampleLogin() {
	c, err := redis.New(redis.Options{
		Addr: "redis.example:6380",
		TLS:  &tls.Config{},
		Login: func(ctx context.Context) (redis.Login, error) {
			token, expiry, err := fetchToken(ctx) // from your provider's SDK
			return redis.Login{Username: "app", Password: token, RenewAt: expiry.Add(-5 * time.Minute)}, err
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
}

func fetchToken(context.Context) (token string, expiry time.Time, err error) {
	return os.Getenv("REDIS_TOKEN"), time.Now().Add(15 * time.Minute), nil
}
