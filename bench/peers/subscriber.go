package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/redis/rueidis"
	"github.com/valkey-io/valkey-go"

	"github.com/fdengine/fullduplex/redis"
)

var (
	subscriberClients = []contender{
		{name: ours, open: subscriberClient(listenFullduplex)},
		{name: "rueidis", open: subscriberClient(listenRueidis)},
		{name: "valkey-go", open: subscriberClient(listenValkey)},
		{name: "go-redis", open: subscriberClient(listenGoRedis)},
	}
	subscriberPeers = contenderNames(subscriberClients[1:])

	subscribing = group(subscriberClients, schedule{warmUp: standard.warmUp, slices: 4, slice: standard.slice},
		load{name: "subscriber, 100 B", callers: 1, size: 100, batch: 1000},
		load{name: "subscriber, 10 KB", callers: 1, size: 10e3, batch: 100},
		load{name: "subscriber, 1 MB", callers: 1, size: 1e6, batch: 4},
	)
)

// listener subscribes to channel, and passes the size of each message to heard until ctx is done.
type listener func(ctx context.Context, addr, channel string, heard func(size int)) error

// publishBurst publishes the value of a key to the channel of that name. It runs on the server, so
// that the measured process spends next to no CPU on publishing.
const publishBurst = `local v = redis.call('GET', KEYS[1])
for i = 1, tonumber(ARGV[1]) do redis.call('PUBLISH', KEYS[1], v) end
return 1`

// subscriberClient returns a client whose call has a burst of messages published, and waits until
// listen has received them all.
func subscriberClient(listen listener) func(string, load) (client, error) {
	return func(addr string, l load) (client, error) {
		control := newGoRedis(addr, l)
		ctx, stop := context.WithCancelCause(context.Background())
		var listeners sync.WaitGroup
		caller := func(i int) func() error {
			channel := fmt.Sprint("news:", os.Getpid(), ":", time.Now().Nanosecond(), ":", i)
			complete, count := make(chan struct{}, 1), 0
			heard := func(size int) {
				count++
				if size != l.size {
					stop(fmt.Errorf("wrong reply: a message of %d bytes", size))
				} else if count%l.batch == 0 {
					complete <- struct{}{}
				}
			}
			listeners.Go(func() { stop(listen(ctx, addr, channel, heard)) })
			if err := control.Set(ctx, channel, l.value(), 0).Err(); err != nil {
				stop(err)
			}
			for ctx.Err() == nil && control.PubSubNumSub(ctx, channel).Val()[channel] == 0 {
				time.Sleep(time.Millisecond)
			}
			return func() error {
				if err := control.Eval(ctx, publishBurst, []string{channel}, l.batch).Err(); err != nil {
					stop(err)
				}
				select {
				case <-complete:
				case <-ctx.Done():
				}
				return context.Cause(ctx)
			}
		}
		return client{caller: caller, close: func() error {
			stop(nil)
			listeners.Wait()
			return control.Close()
		}}, nil
	}
}

func listenFullduplex(ctx context.Context, addr, channel string, heard func(int)) error {
	c, err := redis.New(redis.Options{Addr: addr})
	if err != nil {
		return err
	}
	defer c.Close()
	sub, err := c.Subscribe(ctx, channel)
	if err != nil {
		return err
	}
	for {
		m, err := sub.Receive(ctx)
		if err != nil {
			return err
		}
		if m.Missed != nil {
			return errors.New("messages were missed")
		}
		heard(len(m.Payload))
	}
}

func listenRueidis(ctx context.Context, addr, channel string, heard func(int)) error {
	c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{addr}, ForceSingleClient: true, DisableCache: true})
	if err != nil {
		return err
	}
	defer c.Close()
	return c.Receive(ctx, c.B().Subscribe().Channel(channel).Build(), func(m rueidis.PubSubMessage) { heard(len(m.Message)) })
}

func listenValkey(ctx context.Context, addr, channel string, heard func(int)) error {
	c, err := valkey.NewClient(valkey.ClientOption{InitAddress: []string{addr}, ForceSingleClient: true, DisableCache: true})
	if err != nil {
		return err
	}
	defer c.Close()
	return c.Receive(ctx, c.B().Subscribe().Channel(channel).Build(), func(m valkey.PubSubMessage) { heard(len(m.Message)) })
}

func listenGoRedis(ctx context.Context, addr, channel string, heard func(int)) error {
	c := newGoRedis(addr, load{})
	defer c.Close()
	sub := c.Subscribe(ctx, channel)
	context.AfterFunc(ctx, func() { _ = sub.Close() }) // a cancel alone does not interrupt the read
	for {
		m, err := sub.ReceiveMessage(ctx)
		if err != nil {
			return err
		}
		heard(len(m.Payload))
	}
}
