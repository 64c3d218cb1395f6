package redis_test

import (
	"context"
	"fmt"
	"log"

	"github.com/fdengine/fullduplex/redis"
)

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
		if p.RPush("jobs", fmt.Sprint("job ", i)); p.Len() == 250 {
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
