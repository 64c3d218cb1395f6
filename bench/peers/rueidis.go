package main

import (
	"context"
	"time"

	"github.com/redis/rueidis"
)

// openRueidis uses the default connections without a flush delay, and a single one with it.
func openRueidis(delay time.Duration) func(string, cell) (store, error) {
	return func(addr string, c cell) (store, error) {
		o := rueidis.ClientOption{InitAddress: []string{addr}, ForceSingleClient: true, DisableCache: true, TLSConfig: c.tls()}
		if delay > 0 {
			o.MaxFlushDelay, o.PipelineMultiplex = delay, -1
		}
		r, err := rueidis.NewClient(o)
		return rueidisStore(r), err
	}
}

func rueidisStore(r rueidis.Client) store {
	return store{
		set: func(ctx context.Context, key, value string) error {
			return r.Do(ctx, r.B().Set().Key(key).Value(value).Build()).Error()
		},
		get: func(ctx context.Context, key string) (string, error) {
			return r.Do(ctx, r.B().Get().Key(key).Build()).ToString()
		},
		incr: func(ctx context.Context, key string) error { return r.Do(ctx, r.B().Incr().Key(key).Build()).Error() },
		pipeline: func(n int) setter {
			cmds := make([]rueidis.Completed, n)
			return func(ctx context.Context, key, value string) error {
				for i := range cmds {
					cmds[i] = r.B().Set().Key(key).Value(value).Build()
				}
				for _, reply := range r.DoMulti(ctx, cmds...) {
					if err := reply.Error(); err != nil {
						return err
					}
				}
				return nil
			}
		},
		close: func() error { r.Close(); return nil },
	}
}
