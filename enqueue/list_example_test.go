package enqueue_test

import (
	"context"
	"fmt"
	"log"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

// One producer serves many lists, so concurrent calls for different lists share a batch.
func ExampleNewList() {
	ctx := context.Background()
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	p, err := enqueue.NewList(c, enqueue.ListOptions{Queue: "mail"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)

	if _, err := p.Enqueue(ctx, enqueue.Job{Queue: "mail:north", Payload: []byte("welcome")}); err != nil {
		log.Fatal(err)
	}
	fmt.Println(p.Backlog(ctx, "mail:north"))
	// Output on an empty server:
	// 1 <nil>
}
