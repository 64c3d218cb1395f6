package recovery

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

func expireField(p *redis.Pipeline) error {
	p.HExpire(key, time.Minute, "field")
	return nil
}

// preparedCalls are calls that must query the server before they can send their commands.
var preparedCalls = map[string]func(x *caller) error{
	"pipeline with field expiry":    func(x *caller) error { return x.typed().Pipelined(x.ctx, expireField) },
	"transaction with field expiry": func(x *caller) error { return x.typed().TxPipelined(x.ctx, expireField) },
	"unknown command":               func(x *caller) error { return x.do(x.client.Do, redis.NewCmd("MODULE.WRITE", key)) },
	"unknown command in a Stream":   func(x *caller) error { return x.do(x.client.Stream().Do, redis.NewCmd("MODULE.WRITE", key)) },
	"unknown command in a batch": func(x *caller) error {
		return x.client.DoBatch(x.ctx, []*redis.Cmd{redis.Get(key), redis.NewCmd("MODULE.WRITE", key)}, nil)
	},
	"unknown command in a Tx":    func(x *caller) error { return x.client.Do(x.ctx, redis.NewTx(redis.NewCmd("MODULE.WRITE", key))) },
	"Fire of a blocking command": func(x *caller) error { return x.client.Fire(redis.NewCmd("BLPOP", key, 0)) },
}

func TestCallsThatCannotConnectPassInterceptorsOnce(t *testing.T) {
	calls := maps.Clone(preparedCalls)
	for _, p := range paths {
		if !p.is(virtual | lent) {
			calls[p.name] = p.call
		}
	}
	for name, call := range calls {
		for _, open := range []func(redis.Options) (*redis.Client, error){redis.New, redis.NewCluster} {
			for _, rewrite := range []func(context.Context, string) string{nil, func(_ context.Context, key string) string { return key }} {
				synctest.Test(t, func(t *testing.T) {
					d := deploy(false)
					defer d.close()
					d.disconnect()
					client, err := open(redis.Options{Addr: first, DialFunc: d.dial, Engine: fdengine.Options{MaxOutage: limit}})
					require.NoError(t, err)
					defer func() { _ = client.Close(); <-client.Done() }()
					var before int
					var after []error
					x := &caller{ctx: t.Context(), client: client.WithInterceptors(redis.Interceptor{
						Before: func(ctx context.Context, _ *redis.Call) (context.Context, error) { before++; return ctx, nil },
						Key:    rewrite,
						After:  func(_ context.Context, _ *redis.Call, err error) { after = append(after, err) },
					})}
					require.ErrorIs(t, call(x), fdengine.ErrNotSent, name)
					synctest.Wait()
					require.Equal(t, 1, before, name)
					require.Len(t, after, 1, name)
					require.ErrorIs(t, after[0], fdengine.ErrNotSent, name)
				})
			}
		}
	}
}

// A command that the Gate vetoes must not reach a server by another route, such as the primary.
func TestVetoedCommandIsNeverSent(t *testing.T) {
	veto := errors.New("vetoed")
	for _, p := range paths {
		if p.is(virtual | dedicated | deduplicated | keyless) {
			continue
		}
		synctest.Test(t, func(t *testing.T) {
			d := deploy(true)
			defer d.close()
			var armed atomic.Bool
			o := redis.Options{Addr: first, DialFunc: d.dial, CacheBytes: 1 << 20, ReplicaReads: p.is(fromReplica)}
			o.Engine.Gate = func(context.Context, fdengine.Command) error {
				if armed.Load() {
					return veto
				}
				return nil
			}
			client, err := redis.NewCluster(o)
			require.NoError(t, err)
			defer func() { _ = client.Close(); <-client.Done() }()
			require.NoError(t, errOf(client.Exists(t.Context(), key, otherKey)))
			time.Sleep(prompt + limit) // wait for the client's first check of the replicas
			armed.Store(true)
			d.mu.Lock()
			d.isSubject = p.isSubject
			d.mu.Unlock()
			require.ErrorIs(t, p.call(&caller{ctx: t.Context(), client: client}), fdengine.ErrNotSent, p.name)
			synctest.Wait()
			d.mu.Lock()
			defer d.mu.Unlock()
			require.Empty(t, d.sends, p.name)
		})
	}
}

// counts records how often the Gate and the Observer see a GET command.
type counts struct {
	mu             sync.Mutex
	gated, sampled int
}

func (c *counts) gate(_ context.Context, cmd fdengine.Command) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if v, ok := cmd.(*redis.Cmd); ok && v.Name() == "GET" {
		c.gated++
	}
	return nil
}

func (c *counts) Observe(e fdengine.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range e.Samples {
		if s.Command == "GET" {
			c.sampled++
		}
	}
}

// The Gate, the Observer and Stats count a pipelined command exactly like a command sent alone.
func TestPipelinedCommandIsCountedLikeASingleOne(t *testing.T) {
	for _, c := range columns {
		if c.outage || c.timeout || c.cancel || len(c.faults) > 0 && c.faults[len(c.faults)-1].forever {
			continue // the number of retries depends on the jitter
		}
		var stats [2][5]uint64
		for i, send := range []func(*redis.Client){
			func(c *redis.Client) { _ = c.Do(context.Background(), redis.Get(key)) },
			func(c *redis.Client) { _ = c.DoBatch(context.Background(), []*redis.Cmd{redis.Get(key)}, nil) },
		} {
			synctest.Test(t, func(t *testing.T) {
				d, seen := deploy(true), new(counts)
				defer d.close()
				d.isSubject, d.faults = (&path{request: "GET"}).isSubject, c.faults
				client, err := redis.NewCluster(redis.Options{Addr: first, DialFunc: d.dial, Engine: fdengine.Options{Gate: seen.gate, Observer: seen}})
				require.NoError(t, err)
				defer func() { _ = client.Close(); <-client.Done() }()
				require.NoError(t, errOf(client.Exists(t.Context(), otherKey, "{b}warm")))
				send(client)
				synctest.Wait()
				require.Equal(t, []int{1, 1}, []int{seen.gated, seen.sampled}, c.name)
				s := client.Stats().Engine
				stats[i] = [...]uint64{s.Settled, s.Answered, s.Replays, s.Rejected, s.Refusals + s.Moved - uint64(d.detours)}
			})
		}
		require.Equal(t, stats[0], stats[1], c.name)
	}
}
