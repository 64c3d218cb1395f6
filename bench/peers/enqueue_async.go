package main

import (
	"cmp"
	"context"
	"errors"

	"github.com/redis/rueidis"

	"github.com/fdengine/fullduplex/redis"
)

// In this load, one goroutine adds a long run of jobs to a list and checks all results. The producer
// uses PushAsync, and the peers send pipelines of RPUSH.
var pushingAsync = group([]contender{
	{name: producer, open: openPushAsync},
	{name: rueidisPush, open: openRueidisPipelines},
	{name: goRedisPush, open: openGoRedisPipelines},
}, standard, load{name: "PushAsync", callers: 1, batch: streamLength})

// submitterClient returns a client each of whose calls adds that many jobs, perPush at a time.
func submitterClient(d destination, jobs, perPush int, push func(context.Context) error, stop func() error) client {
	call := func() (first error) {
		for range jobs / perPush {
			first = cmp.Or(first, push(context.Background()))
		}
		return first
	}
	verify := func(calls int64) error { return d.countAndDelete(calls * int64(jobs)) }
	return client{caller: func(int) func() error { return call }, verify: verify, close: stop}
}

func openPushAsync(addr string, l load) (client, error) {
	d, job := destination{addr: addr}, l.value()
	c, stop, err := d.client()
	if err != nil {
		return client{}, err
	}
	p, err := redis.NewListProducer(c, redis.ProducerOptions{Key: jobsKey})
	if err != nil {
		return client{}, errors.Join(err, stop())
	}
	return submitterClient(d, l.batch, l.batch, func(ctx context.Context) error {
		all := newCountdown(l.batch)
		done := func(err error) { all.Complete(nil, err) }
		for range l.batch {
			if err := p.PushAsync(ctx, job, done); err != nil {
				return err
			}
		}
		return all.wait()
	}, stop), nil
}

func openRueidisPipelines(addr string, l load) (client, error) {
	d, job := destination{addr: addr}, l.value()
	r, err := d.rueidisClient()
	return submitterClient(d, l.batch, peerPipeline, func(ctx context.Context) (first error) {
		cmds := make(rueidis.Commands, peerPipeline)
		for i := range cmds {
			cmds[i] = r.B().Rpush().Key(jobsKey).Element(job).Build()
		}
		for _, result := range r.DoMulti(ctx, cmds...) {
			first = cmp.Or(first, result.Error())
		}
		return first
	}, func() error { r.Close(); return nil }), err
}

func openGoRedisPipelines(addr string, l load) (client, error) {
	d, job := destination{addr: addr}, l.value()
	r := d.goRedisClient()
	return submitterClient(d, l.batch, peerPipeline, func(ctx context.Context) error {
		p := r.Pipeline()
		for range peerPipeline {
			p.RPush(ctx, jobsKey, job)
		}
		_, err := p.Exec(ctx)
		return err
	}, r.Close), nil
}
