package fdotel_test

import (
	"context"
	"fmt"
	"log"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"

	fdotel "github.com/fdengine/fullduplex/contrib/otel"
	"github.com/fdengine/fullduplex/enqueue"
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

// A job carries its producer's trace to the handler. The worker's own commands are not traced.
func ExampleTrace_worker() {
	ctx, o := context.Background(), redis.Options{Addr: "localhost:6379"}
	plain, err := redis.New(o)
	if err != nil {
		log.Fatal(err)
	}
	defer plain.Close()
	traced := fdotel.Trace(plain, o, otel.GetTracerProvider())
	p, err := enqueue.NewStream(plain, enqueue.StreamOptions{Set: "hooks"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Shutdown(ctx)

	job := enqueue.Job{Queue: "acme"}
	job.Headers = map[string]string{}
	propagation.TraceContext{}.Inject(ctx, propagation.MapCarrier(job.Headers))
	if _, err := p.Enqueue(ctx, job); err != nil {
		log.Fatal(err)
	}

	worker := redis.QueueWorker{Client: plain, Set: "hooks"}
	worker.Handle = func(ctx context.Context, job *redis.Job) error {
		ctx = propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier(job.Headers()))
		ctx, span := otel.Tracer("worker").Start(ctx, "job")
		defer span.End()
		return traced.Do(ctx, redis.Incr("greetings"))
	}
	if err := worker.Run(ctx); err != nil {
		log.Fatal(err)
	}
}
