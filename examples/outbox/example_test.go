package outbox_test

import (
	"context"
	"log"
	"time"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/examples/outbox"
	"github.com/fdengine/fullduplex/redis"
)

func Example() {
	ctx := context.Background()
	var table outbox.Table // yours
	c, err := redis.New(redis.Options{Addr: "127.0.0.1:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	p, err := enqueue.NewAsynq(c, enqueue.AsynqOptions{Remember: 24 * time.Hour})
	if err != nil {
		log.Fatal(err)
	}
	send := outbox.ToFramework(p, 100_000, func(r outbox.Row) enqueue.Job {
		return enqueue.Job{Task: "deliver", Payload: r.Payload}
	})
	for ctx.Err() == nil {
		log.Println(outbox.Relay(ctx, table, send))
		time.Sleep(time.Second)
	}
}
