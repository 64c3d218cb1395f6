package main

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// BenchmarkCachedHit compares client-side cache hits of Client.Cached and of DoCache in rueidis.
// Each call builds the command and reads a small value as a string. The clients alternate every few
// tens of milliseconds, so that load on the machine affects them equally.
//
// All metrics are medians. The "ratio" metric is this library's speed divided by that of rueidis.
// Metrics with "reset" in their name are for callers that reuse their Cmd.
func BenchmarkCachedHit(b *testing.B) {
	s := testserver.StartRedis(b, testserver.RedisOptions{})
	own, err := redis.New(redis.Options{Addr: s.Addr(), CacheBytes: 64 << 20})
	require.NoError(b, err)
	defer func() { _ = own.Close(); <-own.Done() }()
	other, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{s.Addr()}, ForceSingleClient: true})
	require.NoError(b, err)
	defer other.Close()
	const calls = 64 << 11 // calls per timed run of one client
	for _, callers := range []int{1, 64} {
		for _, n := range []int{1, 10_000} {
			keys := make([]string, n)
			for i := range keys {
				keys[i] = fmt.Sprint("name:", i)
				require.NoError(b, own.Do(b.Context(), redis.Set(keys[i], "a small value")))
			}
			turn := func(caller func() func(key string) (string, error)) float64 {
				begin := time.Now()
				var all sync.WaitGroup
				for g := range callers {
					all.Go(func() {
						get, at := caller(), g*n/callers
						for range calls / callers {
							if v, err := get(keys[at]); err != nil || v != "a small value" {
								b.Errorf("%q, %v", v, err)
								return
							}
							at = (at + 7919) % n
						}
					})
				}
				all.Wait()
				return float64(time.Since(begin).Nanoseconds()) / calls
			}
			b.Run(fmt.Sprintf("%d callers, %d keys", callers, n), func(b *testing.B) {
				ctx := b.Context()
				cached := own.Cached(time.Hour)
				ours := func() func(string) (string, error) {
					return func(key string) (string, error) {
						return redis.Ask(ctx, cached, redis.Get(key), (*redis.Cmd).Text)
					}
				}
				reset := func() func(string) (string, error) {
					cmd := new(redis.Cmd)
					return func(key string) (string, error) {
						return redis.Ask(ctx, cached, cmd.Reset("GET").Arg(key), (*redis.Cmd).Text)
					}
				}
				theirs := func() func(string) (string, error) {
					return func(key string) (string, error) {
						return other.DoCache(ctx, other.B().Get().Key(key).Cache(), time.Hour).ToString()
					}
				}
				turn(ours) // an unmeasured first run fills the client's cache
				turn(theirs)
				misses := own.Stats().Cache.Misses
				metrics := map[string][]float64{}
				for b.Loop() {
					a := turn(ours)
					c := turn(theirs)
					again := turn(reset)
					for name, v := range map[string]float64{
						"ours-ns": a, "rueidis-ns": c, "ratio": c / a, "reset-ns": again, "reset-ratio": c / again,
					} {
						metrics[name] = append(metrics[name], v)
					}
				}
				require.Equal(b, misses, own.Stats().Cache.Misses)
				for name, all := range metrics {
					slices.Sort(all)
					b.ReportMetric(all[len(all)/2], name)
				}
				b.ReportMetric(0, "ns/op")
			})
		}
	}
}
