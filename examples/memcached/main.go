// Memcached is a small client for the meta commands of memcached 1.6, and the example of
// docs/PROTOCOL.md. It stores a greeting and reads it back.
//
// Usage:
//
//	go run ./examples/memcached HOST:PORT...
//
// With several addresses it uses the server that has the key "primary".
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/fdengine/fullduplex/pool"
)

func main() {
	if err := run(context.Background(), os.Args[1:], os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, addrs []string, out io.Writer) (err error) {
	var c *client
	switch len(addrs) {
	case 0:
		err = errors.New("usage: memcached HOST:PORT [HOST:PORT ...]")
	case 1:
		c, err = newClient(pool.Options{Addr: addrs[0]})
	default:
		c, err = newFailoverClient(addrs)
	}
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Do(ctx, set("greeting", "hello")); err != nil {
		return err
	}
	for _, key := range []string{"greeting", "farewell"} {
		cmd := get(key)
		switch err := c.Do(ctx, cmd); {
		case errors.Is(err, ErrMiss):
			fmt.Fprintln(out, key, "is not cached")
		case err != nil:
			return err
		default:
			fmt.Fprintln(out, key, "is", cmd.value)
		}
	}
	return nil
}
