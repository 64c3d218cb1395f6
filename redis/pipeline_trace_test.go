package redis

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// span is what a Tracer learns about one call.
type span struct {
	CallInfo
	CallResult
}

// recordSpans returns a view of c that appends each finished call to spans.
func recordSpans(c *Client, spans *[]span) *Client {
	return c.WithTracer(tracerFunc(func(ctx context.Context, info CallInfo) (context.Context, func(CallResult)) {
		return ctx, func(r CallResult) { *spans = append(*spans, span{info, r}) }
	}))
}

var idleTracer = tracerFunc(func(ctx context.Context, _ CallInfo) (context.Context, func(CallResult)) {
	return ctx, func(CallResult) {}
})

// An interceptor makes a pipeline keep a Cmd for each command. The span must not depend on that.
func TestPipelineSpanIsTheSameInBothForms(t *testing.T) {
	t.Parallel()
	c, err := New(Options{Addr: testserver.StartRedis(t, testserver.RedisOptions{}).Addr()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	requireSameSpans(t, c, []string{"a", "b", "c"})
}

// requireSameSpans runs pipelines on three keys, with and without an interceptor.
func requireSameSpans(t *testing.T, c *Client, keys []string) {
	require.NoError(t, c.Set(bg, keys[0], "text"))
	large := strings.Repeat("v", maxEncoded)
	many := func(p *Pipeline) {
		for range attempt.PartCommands + 1 {
			p.Set(keys[1], "v")
		}
	}
	for _, test := range []struct {
		name, code string
		size       int
		queue      func(*Pipeline)
	}{
		{"GET", "", 0, func(p *Pipeline) { p.Get(keys[2]) }},
		{"PIPELINE GET", "", 2, func(p *Pipeline) { p.Get(keys[1]); p.Do("GET", keys[0]) }},
		{"PIPELINE get", "", 2, func(p *Pipeline) { p.Do("get", keys[1]); p.Do("get", keys[0]) }},
		{"PIPELINE", "", 2, func(p *Pipeline) { p.Get(keys[2]); p.Do("get", keys[0]) }},
		{"PIPELINE", "", 2, func(p *Pipeline) { p.Get(keys[0]); p.GetRange(keys[0], 0, 1) }},
		{"PIPELINE", "WRONGTYPE", 3, func(p *Pipeline) { p.Get(keys[1]); p.LLen(keys[0]); p.Do("GET", keys[1], 1) }},
		{"GET", "", 0, func(p *Pipeline) { p.Get(keys[1]); p.Del() }},
		{"PIPELINE SET", "", attempt.PartCommands + 1, many},
		{"PIPELINE", "WRONGTYPE", attempt.PartCommands + 2, func(p *Pipeline) { many(p); p.LLen(keys[1]) }},
		{"PIPELINE SET", "", 2, func(p *Pipeline) { p.Set(keys[1], "v"); p.Set(keys[1], large) }},
	} {
		var spans []span
		traced := recordSpans(c, &spans)
		for _, view := range []*Client{traced.WithInterceptors(Interceptor{}), traced} {
			p := view.Pipeline()
			test.queue(p)
			_ = p.Exec(bg)
			test.queue(p)
			_ = p.Start(bg).Wait()
		}
		require.Len(t, spans, 4)
		require.Equal(t, CallInfo{Name: test.name, BatchSize: test.size}, spans[0].CallInfo)
		require.Equal(t, test.code, spans[0].Code)
		for _, s := range spans[1:] {
			require.Equal(t, spans[0], s)
		}
	}
}

// A tracer costs a pipeline a few small allocations, whatever the number of its commands.
func TestTracedPipelineAllocatesNothingPerCommand(t *testing.T) {
	if raceEnabled() {
		t.Skip("the race detector makes sync.Pool drop values")
	}
	c, err := New(Options{Addr: testserver.StartRedis(t, testserver.RedisOptions{}).Addr()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	allocations := func(c *Client) float64 {
		p := c.Pipeline()
		return testing.AllocsPerRun(200, func() {
			for range 100 {
				p.Set("k", "v")
			}
			if err := p.Exec(bg); err != nil {
				t.Error(err)
			}
		})
	}
	require.LessOrEqual(t, allocations(c.WithTracer(idleTracer)), allocations(c)+4)
}
