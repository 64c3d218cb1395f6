package main

import (
	"context"
	"errors"

	"github.com/fdengine/fullduplex/redis"
)

// In these loads, one goroutine adds a long run of jobs through one lane with GrowBatches. They have no peers.
var growing = group([]contender{{name: producer, open: openGrowing}}, slowLink,
	load{name: "GrowBatches, list, 50 B, 40 ms", server: "40 ms", callers: 1, batch: 200_000, size: 50},
	load{name: "GrowBatches, list, 1 KB, 40 ms", server: "40 ms", callers: 1, batch: 50_000, size: 1000},
	load{name: "GrowBatches, script, 40 ms", server: "40 ms", callers: 1, batch: 50_000, size: 50, script: "redis.call('RPUSH', KEYS[1], ARGV[1])"},
	load{name: "GrowBatches, script with results, 40 ms", server: "40 ms", callers: 1, batch: 50_000, size: 50, script: pushSource},
	load{name: "GrowBatches, stream, 40 ms", server: "40 ms", callers: 1, batch: 50_000, size: 50, stream: true},
)

func openGrowing(addr string, l load) (client, error) {
	d := destination{addr: addr, stream: l.stream}
	c, stop, err := d.client()
	if err != nil {
		return client{}, err
	}
	add, err := growingProducer(c, l)
	if err != nil {
		return client{}, errors.Join(err, stop())
	}

	return submitterClient(d, l.batch, l.batch, func(ctx context.Context) error {
		all := newCountdown(l.batch)
		done := func(err error) { all.Complete(nil, err) }
		for range l.batch {
			if err := add(ctx, done); err != nil {
				return err
			}
		}
		return all.wait()
	}, stop), nil
}

// growingProducer returns the asynchronous call that adds one job of l.
func growingProducer(c *redis.Client, l load) (func(ctx context.Context, done func(error)) error, error) {
	o, job := redis.ProducerOptions{Key: jobsKey, Lanes: 1, GrowBatches: true}, l.value()
	switch {
	case l.stream:
		p, err := redis.NewStreamProducer(c, o)
		return func(ctx context.Context, done func(error)) error {
			return p.AddAsync(ctx, func(_ string, err error) { done(err) }, "payload", job)
		}, err
	case l.script != "":
		keys := []string{jobsKey}
		p, err := redis.NewScriptProducer(c, redis.NewScript(l.script), o)
		return func(ctx context.Context, done func(error)) error {
			return p.RunAsync(ctx, func(_ redis.Reply, err error) { done(err) }, keys, job)
		}, err
	}
	p, err := redis.NewListProducer(c, o)
	return func(ctx context.Context, done func(error)) error { return p.PushAsync(ctx, job, done) }, err
}
