package failover

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// flow is an operation in which one client sends numbers and another receives them. The fields
// other than operation are unsynchronized, so they are checked only after both clients have
// stopped.
type flow struct {
	operation
	acked    []int64
	received map[int64]int
	gaps     int   // how often the receiver was warned of a possible loss
	due      int64 // numbers up to this one must have been received by the end of the run
}

const consumerFlow = "StreamConsumer"

var errGap = errors.New("gap reported")

// exactlyOnce checks that each acknowledged number up to f.due was received exactly once, unless a
// gap was reported. It applies only to runs in which the servers lost no data.
func (f *flow) exactlyOnce() error {
	for _, n := range f.acked {
		if f.gaps == 0 && n <= f.due && f.received[n] != 1 {
			return fmt.Errorf("%s: %d was received %d times, and no gap was reported", f.name, n, f.received[n])
		}
	}
	return nil
}

// awaitReceiver delays the next send by a few round trips while the receiver is far behind n. A
// consumer needs more round trips than its sender, so with slow servers a backlog would grow and
// look like a stall. A receiver that is slow for another reason still falls behind.
func (f *flow) awaitReceiver(ctx context.Context, n int64, roundTrip time.Duration) {
	const maxBacklog = 4
	ctx, cancel := context.WithTimeout(ctx, min(5*roundTrip, 2*time.Second))
	defer cancel()
	for ctx.Err() == nil && n-f.succeeded.Load() > maxBacklog {
		time.Sleep(5 * time.Millisecond)
	}
}

func (o *operations) flow(name string, send func(n int64) *redis.Cmd, receive func() (string, error)) *flow {
	f := &flow{operation: operation{name: name}, received: map[int64]int{}}
	o.loop(&f.operation, func(n int64) error {
		began := time.Now()
		err := o.sender.Do(o.ctx, send(n))
		if err == nil {
			f.acked = append(f.acked, n)
			if name == consumerFlow {
				f.awaitReceiver(o.ctx, n, time.Since(began))
			}
		}
		return err
	})
	o.running.Go(func() {
		for {
			text, err := receive()
			n, _ := strconv.ParseInt(text, 10, 64)
			switch {
			case o.ctx.Err() != nil:
				return
			case errors.Is(err, fdengine.ErrClosed):
				f.fail("the client is open, but: %v", err)
				return
			case err != nil:
				if errors.Is(err, errGap) || errors.Is(err, fdengine.ErrMaybeExecuted) {
					f.gaps++
				}
				f.lastErr.Store(&err)
				time.Sleep(10 * time.Millisecond)
			case n < 1 || n > f.begun.Load():
				f.fail("received %q, which was not sent", text)
			default:
				f.received[n]++
				f.succeeded.Store(n)
			}
		}
	})
	return f
}

func (o *operations) startFlows() error {
	c, ctx := o.receiver, o.ctx
	consumer, err := redis.NewStreamConsumer(c, redis.StreamOptions{Stream: tag + "jobs", Group: "g", Name: "n"})
	if err != nil {
		return err
	}
	pops := o.flow("Blocking", func(n int64) *redis.Cmd { return redis.LPush(tag+"queue", n) }, func() (string, error) {
		pop := redis.NewCmd("BRPOP", tag+"queue", 0)
		if err := c.Blocking(ctx, pop); err != nil {
			return "", err
		}
		reply, err := pop.Strings()
		return strings.TrimPrefix(strings.Join(reply, ""), tag+"queue"), err
	})
	jobs := o.flow(consumerFlow, func(n int64) *redis.Cmd { return redis.XAdd(tag+"jobs", fmt.Sprint(n, "-0"), "n", n) }, func() (string, error) {
		job, err := consumer.Reserve(ctx)
		if err != nil {
			return "", err
		}
		return strings.TrimSuffix(job.ID, "-0"), job.Ack(ctx)
	})
	o.flows = append(o.flows, pops, jobs)
	// A polled value may skip and repeat, so only its progress is checked.
	o.flow("cache invalidation", func(n int64) *redis.Cmd { return redis.Set(tag+"cached", n) }, func() (string, error) {
		time.Sleep(10 * time.Millisecond)
		return redis.Ask(ctx, c.Cached(time.Hour), redis.Get(tag+"cached"), (*redis.Cmd).Text)
	})
	return o.startSubscriptions()
}

func (o *operations) startSubscriptions() (failed error) {
	ctx, cancel := context.WithTimeout(o.ctx, time.Minute)
	defer cancel()
	start := func(name string, to redis.SubscribeOptions, send func(n int64) *redis.Cmd) {
		sub, err := o.receiver.SubscribeTo(ctx, to)
		failed = errors.Join(failed, err)
		if err != nil {
			return
		}
		o.flows = append(o.flows, o.flow(name, send, func() (string, error) {
			m, err := sub.Receive(o.ctx)
			if m.Missed != nil {
				return "", errGap
			}
			if _, n, ok := strings.Cut(m.Channel, "#"); ok {
				return n, err
			}
			return string(m.Payload), err
		}))
	}
	start("Subscribe", redis.SubscribeOptions{Channels: []string{"news"}}, func(n int64) *redis.Cmd { return redis.Publish("news", n) })
	start("PSubscribe", redis.SubscribeOptions{Patterns: []string{"*.log"}}, func(n int64) *redis.Cmd { return redis.Publish("app.log", n) })
	if testserver.RedisVersion().AtLeast(7, 0) {
		start("SSubscribe", redis.SubscribeOptions{ShardChannels: []string{tag}}, func(n int64) *redis.Cmd { return redis.NewCmd("SPUBLISH", tag, n) })
	}
	for _, prefix := range []string{tag + "#", "{" + keyIn(0, false) + "}#"} { // the two prefixes hash to different shards
		events := redis.SubscribeOptions{Patterns: []string{"__keyspace@0__:" + prefix + "*"}}
		start("keyspace events of "+prefix, events, func(n int64) *redis.Cmd { return redis.HSet(fmt.Sprint(prefix, n), "f", "v") })
	}
	return failed
}
