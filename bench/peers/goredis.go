package main

import (
	"cmp"
	"context"
	"errors"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// newGoRedis makes a client with its defaults. Maintenance notifications are off, as they would be
// after the handshake with a server that lacks them.
func newGoRedis(addr string, l load) *redis.Client {
	return redis.NewClient(&redis.Options{
		Addr: addr, TLSConfig: l.tls(),
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
}

func openGoRedis(addr string, l load) (store, error) {
	r := newGoRedis(addr, l)
	return goRedisStore(r, r.Close), nil
}

// openAutoPipeline returns a function that connects go-redis with autopipelining, in full or half
// duplex. The workload that submits SETs without waiting (asyncSets) uses the asynchronous
// autopipeliner, and the others use the blocking one.
func openAutoPipeline(duplex bool) func(string, load) (store, error) {
	return func(addr string, l load) (store, error) {
		r := newGoRedis(addr, l)
		o, open := redis.DefaultBlockingAutoPipelineOptions(), r.AutoPipelineWithOptions
		if l.call == asyncSets {
			o, open = redis.DefaultAutoPipelineOptions(), r.AsyncAutoPipelineWithOptions
		}
		o.FullDuplex = duplex
		p, err := open(o)
		if err != nil {
			return store{}, errors.Join(err, r.Close())
		}
		s := goRedisStore(p, func() error { return errors.Join(p.Close(), r.Close()) })
		s.submit = func(ctx context.Context, key, value string, n, spins int) (err error) {
			pending := make([]*redis.StatusCmd, n)
			for i := range pending {
				spin(spins)
				pending[i] = p.Set(ctx, key, value, 0)
			}
			for _, cmd := range pending {
				err = cmp.Or(err, cmd.Err())
			}
			return err
		}
		return s, nil
	}
}

func goRedisStore(r redis.Cmdable, stop func() error) store {
	return store{
		set:  func(ctx context.Context, key, value string) error { return r.Set(ctx, key, value, 0).Err() },
		get:  func(ctx context.Context, key string) (string, error) { return r.Get(ctx, key).Result() },
		incr: func(ctx context.Context, key string) error { return r.Incr(ctx, key).Err() },
		pipeline: func(ctx context.Context, keys []string, value string) error {
			p := r.Pipeline()
			for _, key := range keys {
				p.Set(ctx, key, value, 0)
			}
			_, err := p.Exec(ctx)
			return err
		},
		mixed: func(ctx context.Context, key, value, counter string, n int) error {
			p := r.Pipeline()
			gets := make([]*redis.StringCmd, n)
			counts := make([]*redis.IntCmd, n)
			for i := range n {
				p.Set(ctx, key, value, 0)
				gets[i], counts[i] = p.Get(ctx, key), p.Incr(ctx, counter)
			}
			if _, err := p.Exec(ctx); err != nil {
				return err
			}
			return checkMixed(value, n, func(i int) (string, int64, error) { return gets[i].Val(), counts[i].Val(), nil })
		},
		close: stop,
	}
}
