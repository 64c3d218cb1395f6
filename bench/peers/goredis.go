package main

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// newGoRedis makes a client with its defaults. Notifications of maintenance are off, which is what they end up being
// with a server that does not know them.
func newGoRedis(addr string, c cell) *redis.Client {
	return redis.NewClient(&redis.Options{
		Addr: addr, TLSConfig: c.tls(),
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
}

func openGoRedis(addr string, c cell) (store, error) {
	r := newGoRedis(addr, c)
	return goRedisStore(r, r.Close), nil
}

// openAutoPipeline has the callers share connections, in full duplex or by turns.
func openAutoPipeline(duplex bool) func(string, cell) (store, error) {
	return func(addr string, c cell) (store, error) {
		r := newGoRedis(addr, c)
		o := redis.DefaultBlockingAutoPipelineOptions()
		o.FullDuplex = duplex
		p, err := r.AutoPipelineWithOptions(o)
		if err != nil {
			return store{}, errors.Join(err, r.Close())
		}
		return goRedisStore(p, func() error { return errors.Join(p.Close(), r.Close()) }), nil
	}
}

func goRedisStore(r redis.Cmdable, stop func() error) store {
	return store{
		set:  func(ctx context.Context, key, value string) error { return r.Set(ctx, key, value, 0).Err() },
		get:  func(ctx context.Context, key string) (string, error) { return r.Get(ctx, key).Result() },
		incr: func(ctx context.Context, key string) error { return r.Incr(ctx, key).Err() },
		pipeline: func(n int) setter {
			p := r.Pipeline()
			return func(ctx context.Context, key, value string) error {
				for range n {
					p.Set(ctx, key, value, 0)
				}
				_, err := p.Exec(ctx)
				return err
			}
		},
		close: stop,
	}
}
