package main

import (
	"cmp"
	"context"
	"time"

	"github.com/redis/rueidis"
)

// openRueidis returns a function that connects a rueidis client. A positive delay sets
// MaxFlushDelay and selects a single connection; otherwise the default number of connections is
// used.
func openRueidis(delay time.Duration) func(string, load) (store, error) {
	return func(addr string, l load) (store, error) {
		o := rueidis.ClientOption{InitAddress: []string{addr}, ForceSingleClient: true, DisableCache: true, TLSConfig: l.tls()}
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
		pipeline: func(ctx context.Context, keys []string, value string) error {
			cmds := make([]rueidis.Completed, len(keys))
			for i, key := range keys {
				cmds[i] = r.B().Set().Key(key).Value(value).Build()
			}
			for _, reply := range r.DoMulti(ctx, cmds...) {
				if err := reply.Error(); err != nil {
					return err
				}
			}
			return nil
		},
		mixed: func(ctx context.Context, key, value, counter string, n int) error {
			cmds := make([]rueidis.Completed, 0, 3*n)
			for range n {
				cmds = append(cmds, r.B().Set().Key(key).Value(value).Build(), r.B().Get().Key(key).Build(), r.B().Incr().Key(counter).Build())
			}
			replies := r.DoMulti(ctx, cmds...)
			return checkMixed(value, n, func(i int) (string, int64, error) {
				got, getErr := replies[3*i+1].ToString()
				count, incrErr := replies[3*i+2].AsInt64()
				return got, count, cmp.Or(replies[3*i].Error(), getErr, incrErr)
			})
		},
		close: func() error { r.Close(); return nil },
	}
}
