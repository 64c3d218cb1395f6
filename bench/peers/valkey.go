package main

import (
	"context"
	"time"

	"github.com/valkey-io/valkey-go"
)

// openValkey uses the default connections without a flush delay, and a single one with it.
func openValkey(delay time.Duration) func(string, cell) (store, error) {
	return func(addr string, c cell) (store, error) {
		o := valkey.ClientOption{InitAddress: []string{addr}, ForceSingleClient: true, DisableCache: true, TLSConfig: c.tls()}
		if delay > 0 {
			o.MaxFlushDelay, o.PipelineMultiplex = delay, -1
		}
		r, err := valkey.NewClient(o)
		return valkeyStore(r), err
	}
}

func valkeyStore(r valkey.Client) store {
	return store{
		set: func(ctx context.Context, key, value string) error {
			return r.Do(ctx, r.B().Set().Key(key).Value(value).Build()).Error()
		},
		get: func(ctx context.Context, key string) (string, error) {
			return r.Do(ctx, r.B().Get().Key(key).Build()).ToString()
		},
		pipeline: func(n int) setter {
			cmds := make([]valkey.Completed, n)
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
