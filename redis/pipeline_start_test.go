package redis

import (
	"context"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/panics"
)

// sharedPipelines returns a pipeline for each form in which commands reach a shared connection.
func sharedPipelines(c *Client) []*Pipeline {
	intercepted := c.WithInterceptors(Interceptor{After: func(context.Context, *Call, error) {}})
	return []*Pipeline{c.Pipeline(), c.TxPipeline(), intercepted.Pipeline(), intercepted.TxPipeline()}
}

func TestStartedPipelinesRunInOrder(t *testing.T) {
	t.Parallel()
	c, ctx := connect(t, Options{Addr: start(t, testserver.RedisOptions{}).Addr()}), t.Context()
	forms := append(sharedPipelines(c), Typed(c.Stream()).Pipeline())
	var started []*StartedPipeline
	var counts []*Result[int64]
	for n := range 200 {
		p, length := forms[n%len(forms)], 1+n%7
		switch n {
		case 10, 12:
			length = attempt.PartCommands + 5
		case 20, 22: // several steps in a cluster
			p.Set("a", "v")
			p.DBSize()
			p.Del("{count}1", "{count}2", "b")
		}
		for range length {
			counts = append(counts, p.Incr("count"))
		}
		started = append(started, p.Start(ctx))
		require.Zero(t, p.Len())
	}
	for _, s := range started {
		require.NoError(t, s.Wait())
	}
	requireCounts(t, counts, func(i int) int { return i + 1 })
}

// The reader is held up, so a Start that waited for a reply would hang.
func TestStartReturnsBeforeTheReplies(t *testing.T) {
	t.Parallel()
	s, ctx := start(t, testserver.RedisOptions{}), t.Context()
	var replies atomic.Pointer[chan struct{}]
	c := connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{OnReply: func([]byte) {
		if gate := replies.Load(); gate != nil {
			<-*gate
		}
	}}})
	require.NoError(t, c.Set(ctx, "k", ""))
	gate, value := make(chan struct{}), make([]byte, 20<<10)
	replies.Store(&gate)
	var started []*StartedPipeline
	var reads []*Result[string]
	for i, p := range sharedPipelines(c) {
		value[0] = byte(i)
		p.SetBytes("k", value)
		reads, started = append(reads, p.Get("k")), append(started, p.Start(ctx))
		require.ErrorIs(t, reads[i].Err(), ErrNoReply)
	}
	close(gate)
	for i, s := range started {
		go func() { _ = s.Wait() }()
		for reads[i].Val() == "" && reads[i].Err() == ErrNoReply { // concurrently with Wait
			runtime.Gosched()
		}
		require.NoError(t, s.Wait())
		require.EqualValues(t, i, reads[i].Val()[0])
	}
}

func TestStartBlocksAtAFullQueueAndShutdownDrains(t *testing.T) {
	for name, stall := range map[string]func(*scripted.Server, bool){
		"silent":   (*scripted.Server).FreezeReplies,
		"refusing": func(s *scripted.Server, on bool) { s.RefuseAll(map[bool]string{true: "BUSY now"}[on]) },
	} {
		bubble(t, scripted.Options{}, Options{Engine: fdengine.Options{Window: 10, Queue: 10}}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			stall(r.server, true)
			started := make(chan *StartedPipeline, 5)
			go func() {
				p := r.Pipeline()
				for i := range 25 {
					p.Set(strconv.Itoa(i), "v")
					if p.Len() == 5 {
						started <- p.Start(bg)
					}
				}
			}()
			time.Sleep(time.Second)
			require.Len(t, started, 4, name)
			time.AfterFunc(time.Second, func() { stall(r.server, false) })
			report, err := r.Shutdown(bg)
			require.NoError(t, err)
			require.Equal(t, fdengine.Report{Answered: 20}, report, name)
			for range 4 {
				<-started // no Wait; the bubble checks for leaks
			}
			require.ErrorIs(t, (<-started).Wait(), fdengine.ErrClosed)
			require.Len(t, r.server.Order(), 20)
		})
	}
}

func TestWaitReportsFailures(t *testing.T) {
	bubble(t, busyFor(0), Options{}, func(t *testing.T, r *rig) {
		p := r.Pipeline()
		require.NoError(t, p.Start(bg).Wait())

		valid := p.Set("k", "v")
		p.Expire("k", 0)
		require.ErrorIs(t, p.Start(bg).Wait(), ErrInvalidArgument)
		require.NoError(t, valid.Err())

		ctx, cancel := context.WithCancel(bg)
		p.Set("k", "v")
		s := p.Start(ctx)
		synctest.Wait()
		cancel()
		require.ErrorIs(t, s.Wait(), context.Canceled)
		requireMaybe(t, s.Wait())

		for _, fail := range []func(){runtime.Goexit, func() { panic("in After") }} {
			p = r.WithInterceptors(Interceptor{After: func(context.Context, *Call, error) { fail() }}).Pipeline()
			p.Set("k", "v")
			require.ErrorAs(t, p.Start(bg).Wait(), new(*panics.Error))
		}
	})
}
