package dropin_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fdengine/fullduplex/redis/vconn"
)

// A go-redis program sets the dialer, passes its TLS settings to that dialer, and lets contexts limit
// its calls.
func Example() {
	opts, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil {
		log.Fatal(err)
	}

	var shared vconn.Dialer
	shared.Options.TLS = opts.TLSConfig // go-redis ignores TLSConfig if Dialer is set
	opts.ContextTimeoutEnabled = true   // otherwise a call waits for a dead server beyond its context
	opts.Dialer = shared.DialContext
	rdb := redis.NewClient(opts)

	fmt.Println(rdb.Incr(context.Background(), "visits").Result())
}

// Commands wait only briefly for a server that is down.
func Example_failFast() {
	var shared vconn.Dialer
	shared.Options.Engine.MaxOutage = 200 * time.Millisecond
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:6379", Dialer: shared.DialContext, MaxRetries: -1})

	fmt.Println(rdb.Incr(context.Background(), "visits").Result())
}
