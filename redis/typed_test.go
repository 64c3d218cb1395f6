package redis

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/reuse"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

func TestTypedValuesOfEverySizeRoundTrip(t *testing.T) {
	t.Parallel()
	c, ctx := connect(t, Options{Addr: start(t, testserver.RedisOptions{}).Addr()}), t.Context()
	p := c.Pipeline()
	for _, size := range []int{0, 1, referenceFrom, spillFrom, command.LargeFrom, 1 << 20, 2} {
		want := strings.Repeat("v", size)
		require.NoError(t, c.Set(ctx, "k", want))
		got, err := c.Get(ctx, "k")
		require.NoError(t, err)
		require.Equal(t, want, got)

		buffer := []byte(want)
		p.SetBytes("{k}2", buffer)
		reuse.Overwrite(buffer)
		all := p.MGet("k", "{k}missing", "{k}2")
		require.NoError(t, p.Exec(ctx))
		require.Equal(t, []Optional[string]{{want, true}, {}, {want, true}}, all.Val())
	}
}

func TestTypedMethodsRejectAmbiguousArguments(t *testing.T) {
	t.Parallel()
	c, s, ctx := typedClient(t)
	s.Text("SET", "k", "old")
	for _, d := range []time.Duration{0, -1, -time.Hour} {
		for i, err := range []error{
			c.SetEx(ctx, "k", "v", d), errOnly(c.SetXX(ctx, "k", "v", d)), errOnly(c.Expire(ctx, "k", d)),
			errOnly(c.GetEx(ctx, "k", d)), errOnly(c.BLPop(ctx, d, "l")), errOnly(c.HExpire(ctx, "h", d, "f")),
			errOnly(c.ExpireAt(ctx, "k", time.Time{})), errOnly(c.LPush(ctx, "l")), c.MSet(ctx, "k"),
			errOnly(c.SetArgs(ctx, "k", "v", SetArgs{MatchValue: "x"})), errOnly(c.Eval(ctx, "return 1", nil, d)),
		} {
			require.ErrorIs(t, err, ErrInvalidArgument, i)
			require.Equal(t, fdengine.NotSent, fdengine.FateOf(err))
		}
	}
	require.NoError(t, errors.Join(errOnly(c.Del(ctx)), errOnly(c.MGet(ctx)), c.MSet(ctx)))
	require.Equal(t, "old", s.Text("GET", "k"))
	require.Equal(t, Nil, errOnly(c.BLPop(ctx, time.Nanosecond, "l")))
	require.NoError(t, c.SetEx(ctx, "k", "v", time.Nanosecond))
	require.NotEqual(t, -1, s.Int("PTTL", "k"))
}

func TestPipelineResultsAreIndependentAndSurviveReuse(t *testing.T) {
	t.Parallel()
	c, s, ctx := typedClient(t)
	for _, p := range []*Pipeline{c.Pipeline(), c.TxPipeline()} {
		s.Text("DEL", "k")
		missing := p.Get("k")
		n := p.Incr("k")
		none := p.Del()
		taken := p.SetNX("k", "v", Forever)
		require.Equal(t, ErrNoReply, n.Err())
		require.NoError(t, p.Exec(ctx))
		wrong, second := p.LLen("k"), p.Incr("k")
		require.ErrorContains(t, p.Exec(ctx), "WRONGTYPE")
		dropped := p.Incr("k")
		p.Discard()
		require.ErrorContains(t, wrong.Err(), "WRONGTYPE")
		require.Equal(t, []error{Nil, nil, nil, ErrNoReply}, []error{missing.Err(), none.Err(), taken.Err(), dropped.Err()})
		require.Equal(t, []int64{1, 2}, []int64{n.Val(), second.Val()})

		p.Expire("k", 0)
		p.Incr("k")
		require.ErrorIs(t, p.Exec(ctx), ErrInvalidArgument)
		require.Equal(t, p.atomic, s.Int("GET", "k") == 2)
		p.XRead(XReadArgs{Streams: []string{"x", "$"}, Block: Forever})
		require.ErrorIs(t, p.Exec(ctx), ErrNotShared)
	}
}

func TestTypedMethodsUseTheCacheWatchAndTracer(t *testing.T) {
	t.Parallel()
	c, s, ctx := typedClient(t)
	var names callNames
	c = c.WithTracer(&names)
	for _, want := range []string{"1", "2"} {
		require.NoError(t, c.Set(ctx, "k", want))
		for range 3 {
			b, err := c.WithCache(time.Hour).GetBytes(ctx, "k")
			require.NoError(t, err)
			require.Equal(t, want, string(b))
			reuse.Overwrite(b)
		}
	}
	require.Positive(t, c.Stats().Cache.Hits)
	require.ErrorIs(t, c.Watch(ctx, func(tx *Conn) error {
		v, err := tx.Get(ctx, "k")
		require.NoError(t, err)
		s.Text("SET", "k", v+"0")
		return tx.TxPipelined(ctx, func(p *Pipeline) error { p.Incr("k"); p.Incr("k"); return nil })
	}, "k"), ErrTxAborted)
	require.Equal(t, "20", s.Text("GET", "k"))
	require.Equal(t, "SET GET GET GET SET GET GET GET WATCH GET MULTI INCR", strings.Join(names, " "))
}

// specRecorder is a Doer that keeps the Spec of the last command.
type specRecorder struct{ fdengine.Spec }

func (r *specRecorder) Do(_ context.Context, cmd fdengine.Command) error {
	r.Spec = cmd.(fdengine.Speccer).Spec()
	return nil
}

func TestTheRetryClassFollowsArgumentsAndCallOptions(t *testing.T) {
	var r specRecorder
	c, ctx := Typed(&r), t.Context()
	_, _ = c.With(CallOptions{Retry: RetryAlways, Budget: 2}).With(CallOptions{Timeout: time.Second, FailFast: true}).Incr(ctx, "k")
	require.Equal(t, fdengine.Spec{Class: fdengine.Replay, Budget: 2, Timeout: time.Second, FailFast: true}, r.Spec)
	sets := c.With(CallOptions{Retry: RetrySets})
	_, _ = sets.SetNX(ctx, "k", "v", time.Second)
	require.Equal(t, fdengine.Spec{Class: fdengine.NoRetry}, r.Spec)
	_ = sets.SetEx(ctx, "k", "NX", time.Second)
	require.Equal(t, fdengine.Replay, r.Class)
	_, _ = c.With(CallOptions{Retry: RetryAlways}).With(CallOptions{Retry: RetryIdempotent}).Incr(ctx, "k")
	require.Equal(t, fdengine.NoRetry, r.Class)
	_, _ = c.With(CallOptions{Retry: RetryNever}).Get(ctx, "k")
	require.Equal(t, fdengine.NoRetry, r.Class)
}

func TestFailFastCoversEveryKindOfTypedCall(t *testing.T) {
	bubble(t, scripted.Options{}, Options{DialFunc: new(memnet.Network).Dial}, func(t *testing.T, r *rig) {
		c := r.With(CallOptions{FailFast: true})
		ctx := t.Context()
		began := time.Now()
		for _, err := range []error{
			c.Set(ctx, "k", "v"), errOnly(c.BLPop(ctx, Forever, "l")), errOnly(c.RunScript(ctx, NewScript("return 1"), nil)),
			c.TxPipelined(ctx, func(p *Pipeline) error { p.Incr("k"); return nil }),
		} {
			require.ErrorIs(t, err, fdengine.ErrUnavailable)
		}
		require.Less(t, time.Since(began), time.Second)
	})
}

// Each caller writes its own key with a value made of its own byte. A command or buffer that is
// recycled too early shows up as a data race, or as another caller's byte in a result or on the
// server.
func TestACancelStormNeverMixesPooledCalls(t *testing.T) {
	t.Parallel()
	c, s, ctx := typedClient(t)
	var canceled atomic.Int64
	var callers sync.WaitGroup
	for g := range 12 {
		key := string(rune('a' + g))
		want := strings.Repeat(key, []int{9, 300, 5000, 70000}[g%4])
		s.Text("SET", key, want)
		callers.Go(func() {
			p := []*Pipeline{c.Pipeline(), c.TxPipeline()}[g/6]
			var held []byte
			for i := 0; i < 80; i += sized(3, 1) {
				short, cancel := context.WithTimeout(ctx, time.Duration(i*i)*time.Microsecond)
				buffer := []byte(want)
				var err error
				if i%2 == 0 {
					err = c.SetBytes(short, key, buffer)
				}
				p.SetBytes(key, buffer)
				reuse.Overwrite(buffer)
				one, all := p.Get(key), p.MGetBytes(key)
				if err = errors.Join(err, p.Exec(short)); err != nil {
					assert.NotEqual(t, fdengine.Answered, fdengine.FateOf(err))
					canceled.Add(1)
				}
				cancel()
				got, err := c.GetBytes(ctx, key)
				assert.NoError(t, err)
				assert.True(t, string(got) == want && (held == nil || string(held) == want))
				assert.True(t, one.Err() != nil || one.Val() == want)
				assert.True(t, all.Err() != nil || string(all.Val()[0].Value) == want)
				held = got
			}
		})
	}
	callers.Wait()
	require.Positive(t, canceled.Load())
}

func TestTypedCallsAllocateOnlyTheirResult(t *testing.T) {
	if raceEnabled() {
		t.Skip("the race detector makes sync.Pool drop items")
	}
	c, ctx := connect(t, Options{Addr: start(t, testserver.RedisOptions{}).Addr()}), bg
	large := make([]byte, 100<<10)
	id := strings.Repeat("7", 3)
	p := c.Pipeline()
	check := func(name string, most float64, call func() error) {
		require.NoError(t, call(), name)
		assert.LessOrEqual(t, testing.AllocsPerRun(200, func() { _ = call() }), most, name)
	}
	check("SetEx", 0, func() error { return c.SetEx(ctx, "k"+id, id, time.Hour) })
	check("Get", 1, func() error { return errOnly(c.Get(ctx, "k"+id)) })
	check("Nil", 0, func() error { _, _ = c.Get(ctx, "missing"); return nil })
	check("With", 0, func() error { return errOnly(c.With(CallOptions{Budget: 1}).Incr(ctx, "n")) })
	check("SetBytes", 0, func() error { return c.SetBytes(ctx, "large", large) })
	check("MGetBytes", 2, func() error { return errOnly(c.MGetBytes(ctx, "large")) })
	check("HSet", 0, func() error { return errOnly(c.HSet(ctx, "h", "f", id)) })
	check("ZAdd", 0, func() error { return errOnly(c.ZAdd(ctx, "z", Z{1.5, id})) })
	check("ZRangeWithScores", 2, func() error { return errOnly(c.ZRangeWithScores(ctx, "z", 0, -1)) })
	if onCluster(t) {
		return // cluster routing allocates for each script and batch
	}
	check("Eval", 1, func() error { return errOnly(c.Eval(ctx, "return 1", []string{id}, id, len(large))) })
	check("Pipeline", 0, func() error {
		for range 100 {
			p.Incr("n")
		}
		return p.Exec(ctx)
	})
}
