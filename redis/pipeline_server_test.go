package redis

import (
	"context"
	"encoding/json"
	"math"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// If Exec reported NotSent although some commands were sent, a caller that resends the pipeline
// would run those twice.
func TestExecIsNotSentOnlyIfNoCommandWasSent(t *testing.T) {
	t.Parallel()
	c, s, ctx := typedClient(t)
	p := c.Pipeline()
	invalid, _ := p.Expire("n", 0), p.Incr("n")
	err := p.Exec(ctx)
	require.Equal(t, 1, s.Int("GET", "n"))
	require.ErrorIs(t, err, ErrInvalidArgument)
	require.NotErrorIs(t, err, fdengine.ErrNotSent)
	require.Equal(t, fdengine.MaybeExecuted, fdengine.FateOf(err))
	require.ErrorIs(t, invalid.Err(), fdengine.ErrNotSent)

	p.Incr("n")
	p.XRead(XReadArgs{Streams: []string{"x", "$"}, Block: Forever})
	err = p.Exec(ctx)
	require.ErrorIs(t, err, ErrNotShared)
	require.NotErrorIs(t, err, fdengine.ErrNotSent)

	p.Expire("n", 0)
	p.Del()
	require.ErrorIs(t, p.Exec(ctx), fdengine.ErrNotSent)
}

// incrWrites counts the writes that contain an INCR. If cut is set, such a write fails before its
// last byte.
type incrWrites struct {
	net.Conn
	count *atomic.Int64
	cut   *atomic.Bool
}

func (w incrWrites) Write(b []byte) (int, error) {
	if strings.Contains(string(b), "INCR") {
		w.count.Add(1)
		if w.cut.Load() {
			n, _ := w.Conn.Write(b[:len(b)-1])
			return n, net.ErrClosed
		}
	}
	return w.Conn.Write(b)
}

func TestAPipelineOnAConnIsOneWrite(t *testing.T) {
	t.Parallel()
	var count atomic.Int64
	var cut atomic.Bool
	var names callNames
	s, ctx := start(t, testserver.RedisOptions{}), t.Context()
	c := connect(t, Options{Addr: s.Addr(), DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return incrWrites{conn, &count, &cut}, err
	}})
	require.NoError(t, c.WithTracer(&names).Watch(ctx, func(tx *Conn) error {
		p := tx.Pipeline()
		missing := p.Get("n")
		one := p.Incr("n")
		wrong := p.LLen("n")
		two := p.Incr("n")
		text := p.Get("n")
		blocked := p.XRead(XReadArgs{Streams: []string{"{n}x", "$"}, Block: time.Millisecond})
		require.Equal(t, "WRONGTYPE", codeOf(p.Exec(ctx)))
		require.Equal(t, []any{Nil, int64(1), "WRONGTYPE", int64(2), "2", Nil},
			[]any{missing.Err(), one.Val(), codeOf(wrong.Err()), two.Val(), text.Val(), blocked.Err()})
		require.EqualValues(t, 1, count.Load())
		require.Equal(t, callNames{"WATCH", "PIPELINE"}, names)
		require.NoError(t, tx.Do(ctx, NewCmd("WAIT", 0, 1)), "the pipeline's writes can be confirmed")

		cut.Store(true)
		one, _ = p.Incr("n"), p.Incr("n")
		require.ErrorIs(t, p.Exec(ctx), fdengine.ErrMaybeExecuted)
		require.ErrorIs(t, one.Err(), fdengine.ErrMaybeExecuted)
		p.Incr("n")
		p.Incr("n")
		err := p.Exec(ctx)
		require.ErrorIs(t, err, ErrSessionLost)
		require.ErrorIs(t, err, fdengine.ErrNotSent)
		return nil
	}, "n"))
}

// marshaledLevel has an encoding other than that of its underlying type.
type marshaledLevel int

func (marshaledLevel) MarshalBinary() ([]byte, error) { return []byte("high"), nil }

func TestScriptArgumentsAreEncodedAlikeOnEveryPath(t *testing.T) {
	t.Parallel()
	c, _, ctx := typedClient(t)
	echo, large := NewScript("return ARGV"), strings.Repeat("v", command.LargeFrom)
	for name, run := range map[string]func(...any) (Reply, error){
		"Eval":      func(args ...any) (Reply, error) { return c.Eval(ctx, "return ARGV ", nil, args...) },
		"RunScript": func(args ...any) (Reply, error) { return c.RunScript(ctx, echo, []string{large}, args...) },
		"Pipeline": func(args ...any) (Reply, error) {
			p := c.Pipeline()
			r := p.RunScript(echo, nil, args...)
			_ = p.Exec(ctx)
			return r.Result()
		},
	} {
		t.Run(name, func(t *testing.T) {
			reply, err := run(json.RawMessage("{}"), float32(0.1), true, large, -1)
			require.NoError(t, err)
			got, err := reply.Strings()
			require.NoError(t, err)
			require.Equal(t, []string{"{}", "0.1", "1", large, "-1"}, got)
			for _, arg := range []any{marshaledLevel(1), nil, time.Second, time.Now(), []string{"a"}} {
				require.ErrorIs(t, errOnly(run(arg)), ErrInvalidArgument, "%T", arg)
			}
		})
	}
}

func TestABlockingMethodWorksThroughAWrappingDoer(t *testing.T) {
	t.Parallel()
	c, s, ctx := typedClient(t)
	s.Text("RPUSH", "jobs", "a")
	job, err := Typed(struct{ Doer }{c}).BLPop(ctx, Forever, "jobs")
	require.NoError(t, err)
	require.Equal(t, KeyValue{"jobs", "a"}, job)
}

// To invalidate entries, the client-side cache finds the written keys by parsing the request. That
// must work although the request holds large values only by reference.
func TestTheCacheSeesTypedWritesOfLargeValues(t *testing.T) {
	t.Parallel()
	c, _, ctx := typedClient(t)
	for i := range 20 {
		want := strings.Repeat("v", referenceFrom+i*1000)
		require.NoError(t, c.MSet(ctx, "{k}1", want, "{k}2", want[:i]))
		for key, want := range map[string]string{"{k}1": want, "{k}2": want[:i]} {
			for range 2 {
				got, err := c.WithCache(Forever).Get(ctx, key)
				require.NoError(t, err)
				require.Equal(t, want, got)
			}
		}
	}
	require.Positive(t, c.Stats().Cache.Hits)
}

func TestExtremeScoresRoundTrip(t *testing.T) {
	t.Parallel()
	s, ctx := start(t, testserver.RedisOptions{}), t.Context()
	for _, protocol := range []int{2, 3} {
		c := connect(t, Options{Addr: s.Addr(), Protocol: protocol})
		for _, score := range []float64{math.Inf(1), math.Inf(-1), math.MaxFloat64, 1e-300, 1 << 53, 0.1} {
			require.NoError(t, errOnly(c.ZAdd(ctx, "z", Z{score, ""})))
			got, err := c.ZPopMin(ctx, "z", 1)
			require.NoError(t, err)
			require.Equal(t, []Z{{score, ""}}, got)
		}
		require.Equal(t, "ERR", codeOf(errOnly(c.ZAdd(ctx, "z", Z{math.NaN(), "m"}))))
	}
}

func TestPipelineDoQueuesAnyCommand(t *testing.T) {
	t.Parallel()
	c, s, ctx := typedClient(t)
	conn, err := c.Lend(ctx)
	require.NoError(t, err)
	defer conn.Close()
	for _, p := range []*Pipeline{c.Pipeline(), c.TxPipeline(), conn.Pipeline()} {
		s.Text("DEL", "n")
		missing := p.Do("get", "n")
		p.Do("incrby", "n", 2)
		n := p.Incr("n")
		encoding := p.Do("OBJECT", "ENCODING", "n")
		require.NoError(t, p.Exec(ctx))
		text, err := encoding.Val().Text()
		require.Equal(t, []any{Nil, int64(3), "int", nil}, []any{missing.Err(), n.Val(), text, err})
		p.Do("NO.SUCH", "n")
		require.ErrorContains(t, p.Exec(ctx), "unknown command")
		p.Do("SUBSCRIBE", "news")
		require.ErrorIs(t, p.Exec(ctx), ErrNotShared)
	}
}

// A loop that repeats a failed pipeline without queueing its commands again never sees a success.
func TestEmptiedPipelineKeepsItsError(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	s.Text("SET", "text", "no list")

	ways := map[string]func(*Pipeline) error{
		"Exec":  func(p *Pipeline) error { return p.Exec(bg) },
		"Start": func(p *Pipeline) error { return p.Start(bg).Wait() },
	}
	for name, first := range ways {
		for _, p := range []*Pipeline{c.Pipeline(), c.TxPipeline()} {
			require.NoError(t, first(p), "a new pipeline")
			p.RPush("text", "job")
			failed := first(p)
			require.ErrorContains(t, failed, "WRONGTYPE")

			for _, again := range ways {
				err := again(p)
				require.ErrorIs(t, err, failed, name)
				require.ErrorContains(t, err, "Discard")
				require.Equal(t, fdengine.FateOf(failed), fdengine.FateOf(err))
			}

			p.Discard()
			require.NoError(t, first(p), "after Discard")

			p.RPush("text", "job")
			require.Error(t, first(p))
			p.RPush("jobs", "job")
			require.NoError(t, first(p))
			require.NoError(t, first(p), "after a success")
		}
	}
	require.Equal(t, 4, s.Int("LLEN", "jobs"))
}
