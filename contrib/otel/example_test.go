package fdotel_test

import (
	"context"
	"fmt"
	"log"

	"go.opentelemetry.io/otel"

	fdotel "github.com/fdengine/fullduplex/contrib/otel"
	"github.com/fdengine/fullduplex/redis"
)

func ExampleTrace() {
	o := redis.Options{Addr: "localhost:6379"}
	plain, err := redis.New(o)
	if err != nil {
		log.Fatal(err)
	}
	defer plain.Close()
	c := fdotel.Trace(plain, o, otel.GetTracerProvider())
	fmt.Println(redis.Ask(context.Background(), c, redis.Get("k"), (*redis.Cmd).Text))
}

func ExampleRegisterStats() {
	c, err := redis.New(redis.Options{Addr: "localhost:6379"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	metrics, err := fdotel.RegisterStats(c.Stats, fdotel.StatsOptions{Name: "cache"})
	if err != nil {
		log.Fatal(err)
	}
	defer metrics.Unregister()
}

func ExampleMeasure() {
	o := redis.Options{Addr: "localhost:6379"}
	plain, err := redis.New(o)
	if err != nil {
		log.Fatal(err)
	}
	defer plain.Close()
	c, err := fdotel.Measure(plain, o, fdotel.MeasureOptions{Name: "cache", TracerProvider: otel.GetTracerProvider()})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(c.Do(context.Background(), redis.Incr("visits")))
}
