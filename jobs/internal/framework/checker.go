package framework

import (
	"context"
	"errors"
	"net"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// Checker finds the jobs that the producer of a queue would refuse, without a server. It uses a closed
// producer, which still encodes a job before it refuses it.
type Checker struct {
	q      *Queue
	closed *enqueue.Producer
}

// NewChecker returns a Checker for q. It holds no resources.
func (q *Queue) NewChecker() (*Checker, error) {
	client, err := redis.New(redis.Options{Addr: "unused:1", DialFunc: func(ctx context.Context, _, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}})
	if err != nil {
		return nil, err
	}
	defer func() {
		_ = client.Close() // it has no connection whose closing could fail
		<-client.Done()
	}()
	p, err := q.NewProducer(client, redis.ProducerOptions{})
	if err != nil {
		return nil, err
	}
	err = p.Close()
	<-p.Done()
	return &Checker{q, p}, err
}

// Check returns the error with which call would fail unsent, or nil.
func (c *Checker) Check(call *Call) error { return c.check(call.Job) }

func (c *Checker) check(job enqueue.Job) error {
	if err := c.closed.EnqueueAsync(context.Background(), job, func(string, error) {}); !errors.Is(err, fdengine.ErrClosed) {
		return c.q.Explain(err)
	}
	return nil
}
