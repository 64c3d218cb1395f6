package redis

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	namesake "github.com/fdengine/fullduplex/internal/testrig/namesake/pool"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/redis/internal/started"
)

// roomFor8192 has room for 8,192 submitted commands, and for 253 started pipelines of one command.
var roomFor8192 = fdengine.Options{Window: 4096, Queue: 4096}

// startMany starts n pipelines of one SET on a goroutine, and counts the calls that have returned.
func startMany(p *Pipeline, key string, n int) *atomic.Int32 {
	returned := new(atomic.Int32)
	go func() {
		for range n {
			p.Set(key, "v")
			p.Start(bg)
			returned.Add(1)
		}
	}()
	return returned
}

func afterEach(c *Client, f func()) *Client {
	return c.WithInterceptors(Interceptor{After: func(context.Context, *Call, error) { f() }})
}

func TestTinyStartedPipelinesAreLimited(t *testing.T) {
	pipelines := sized(400, 1000)
	for form := range 4 {
		bubble(t, scripted.Options{}, Options{Engine: roomFor8192}, func(t *testing.T, r *rig) {
			r.server.FreezeReplies(true)
			returned := startMany(sharedPipelines(r.Client)[form], "k", pipelines)
			time.Sleep(time.Second)
			require.EqualValues(t, 253, returned.Load())
			r.server.FreezeReplies(false)
			time.Sleep(time.Second)
			require.EqualValues(t, pipelines, returned.Load())
		})
	}
}

// The limit applies in a user's function that has the name of one of the client's callbacks.
func TestStartInAWorkerPoolIsLimited(t *testing.T) {
	bubble(t, scripted.Options{}, Options{Engine: roomFor8192}, func(t *testing.T, r *rig) {
		r.server.FreezeReplies(true)
		var returned atomic.Int32
		new(namesake.Pool).Go(func() {
			for p := r.Pipeline(); returned.Load() < 1000; returned.Add(1) {
				p.Set("k", "v")
				p.Start(bg)
			}
		})
		time.Sleep(time.Second)
		got := returned.Load()
		r.server.FreezeReplies(false)
		time.Sleep(time.Second)
		require.EqualValues(t, 253, got)
	})
}

// A dial waits for Login, so Start must not wait there for replies that need the connection.
func TestStartInLoginDoesNotWaitAtTheLimit(t *testing.T) {
	var client atomic.Pointer[Client]
	var returned atomic.Int32
	startAll := sync.OnceFunc(func() {
		time.Sleep(time.Millisecond) // until the client is stored
		for range 300 {
			p := client.Load().Pipeline()
			p.Set("k", "v")
			p.Start(bg)
			returned.Add(1)
		}
	})
	login := func(context.Context) (Login, error) {
		startAll()
		return Login{Password: "any"}, nil
	}

	bubble(t, scripted.Options{}, Options{Engine: roomFor8192, Login: login}, func(t *testing.T, r *rig) {
		client.Store(r.Client)
		time.Sleep(time.Second)
		require.EqualValues(t, 300, returned.Load())
	})
}

// Each owner of callbacks must run them below a mark.
func TestEachKindOfCallbackIsRecognized(t *testing.T) {
	for _, from := range []string{"Login", "OnConnect", "OnReply", "completion", "started pipeline", "producer", "producer's Gate"} {
		var recognized atomic.Bool
		in := func(callback string) {
			if callback == from {
				recognized.Store(started.InCallback() && started.InPipeline() == (from == "started pipeline"))
			}
		}
		o := Options{OnConnect: func(context.Context, *Conn) error { in("OnConnect"); return nil }}
		o.Login = func(context.Context) (Login, error) { in("Login"); return Login{Password: "any"}, nil }
		o.Engine.OnReply = func([]byte) { in("OnReply") }
		o.Engine.Gate = func(_ context.Context, cmd fdengine.Command) error {
			if fdengine.NameOf(cmd) == "PRODUCER" {
				in("producer's Gate")
			}
			return nil
		}
		bubble(t, scripted.Options{}, o, func(t *testing.T, r *rig) {
			require.NoError(t, r.Submit(bg, Ping(), runOnCompletion(func() { in("completion") })))
			p := afterEach(r.Client, func() { in("started pipeline") }).Pipeline()
			p.Set("k", "v")
			p.Start(bg)
			producer, err := NewListProducer(r.Client, ProducerOptions{Key: "jobs"})
			require.NoError(t, err)
			require.NoError(t, producer.PushAsync(bg, "job", func(error) { in("producer") }))
			require.NoError(t, second(producer.Shutdown(bg)))
			require.False(t, started.InCallback())
		})
		require.True(t, recognized.Load(), from)
	}
}

// A pipeline holds its memory until its hooks have returned, although the queue is empty by then. They
// are waited for at twice the limit.
func TestStartedPipelinesWithSlowHooksAreLimited(t *testing.T) {
	o := roomFor8192
	o.WindowBytes, o.QueueBytes = 4<<20, 4<<20
	for size, want := range map[int]int32{1: 505, 1 << 20: 31} {
		bubble(t, scripted.Options{}, Options{Engine: o}, func(t *testing.T, r *rig) {
			release := make(chan struct{})
			returned := startMany(afterEach(r.Client, func() { <-release }).Pipeline(), strings.Repeat("k", size), int(want)+5)
			time.Sleep(time.Second)
			got := returned.Load()
			close(release)
			time.Sleep(time.Second)
			require.Equal(t, want, got)
		})
	}
}

func TestStartAtTheLimitEndsWithItsContext(t *testing.T) {
	bubble(t, scripted.Options{}, Options{Engine: roomFor8192}, func(t *testing.T, r *rig) {
		r.server.FreezeReplies(true)
		defer r.server.FreezeReplies(false)
		startMany(r.Pipeline(), "k", 253)
		synctest.Wait()
		ctx, cancel := context.WithTimeout(bg, time.Second)
		defer cancel()
		p, began := r.Pipeline(), time.Now()
		p.Set("k", "v")
		s := p.Start(ctx)
		require.Equal(t, time.Second, time.Since(began))
		require.ErrorIs(t, s.Wait(), context.DeadlineExceeded)
	})
}

func TestStartAtTheLimitDoesNotWaitForItsHook(t *testing.T) {
	bubble(t, scripted.Options{}, Options{Engine: roomFor8192}, func(t *testing.T, r *rig) {
		r.server.FreezeReplies(true)
		lock := make(chan struct{}, 1) // held during each Start, and needed by each hook
		p := afterEach(r.Client, func() { lock <- struct{}{}; <-lock }).Pipeline()
		time.AfterFunc(time.Second, func() { r.server.FreezeReplies(false) })
		for range 1000 {
			lock <- struct{}{}
			p.Set("k", "v")
			p.Start(bg)
			<-lock
		}
		require.NoError(t, second(r.Shutdown(bg)))
		require.Len(t, r.server.Order(), 1000)
	})
}

// A connection's hooks hold up all commands, and a completion holds up the other completions.
func TestConnectHooksAndCompletionsStartPipelinesBeyondTheLimit(t *testing.T) {
	var inHook func()
	o := Options{Engine: roomFor8192, OnConnect: func(context.Context, *Conn) error { inHook(); return nil }}
	for _, from := range []string{"OnConnect", "completion"} {
		bubble(t, scripted.Options{}, o, func(t *testing.T, r *rig) {
			var returned atomic.Bool
			callback := func() {
				r.server.FreezeReplies(from == "completion")
				for p, i := r.Pipeline(), 0; i < 600; i++ {
					p.Set("k", "v")
					p.Start(bg)
				}
				returned.Store(true)
			}
			inHook = callback
			if from == "completion" {
				inHook = func() {}
			}
			require.NoError(t, r.Submit(bg, Ping(), runOnCompletion(func() {
				if from == "completion" {
					callback()
				}
			})))
			time.Sleep(time.Second)
			require.True(t, returned.Load(), from)
			r.server.FreezeReplies(false)
		})
	}
}

type runOnCompletion func()

func (f runOnCompletion) Complete(fdengine.Command, error) { f() }

// The running pipelines may be waiting for the callback, so the limit must not hold it up.
func TestCallbacksStartPipelinesBeyondTheLimit(t *testing.T) {
	var onReply func()
	o := roomFor8192
	o.OnReply = func([]byte) { onReply() }
	for _, from := range []string{"reader", "hook"} {
		bubble(t, scripted.Options{}, Options{Engine: o}, func(t *testing.T, r *rig) {
			var called, returned atomic.Bool
			release := make(chan struct{})
			defer close(release)
			callback := func() {
				if called.Swap(true) {
					return
				}
				for p := afterEach(r.Client, func() { <-release }).Pipeline(); len(r.server.Order()) < 300; synctest.Wait() {
					p.Set("k", "v")
					p.Start(bg)
				}
				returned.Store(true)
			}
			p := afterEach(r.Client, callback).Pipeline()
			onReply = func() {}
			if from == "reader" {
				p, onReply = r.Pipeline(), callback
			}
			startMany(p, "k", 1)
			time.Sleep(time.Second)
			require.True(t, returned.Load(), from)
		})
	}
}

func TestStalledShardLimitsOnlyItsOwnPipelines(t *testing.T) {
	t.Parallel()
	nodes, _ := startCluster(t)
	o := roomFor8192
	o.ReadTimeout = time.Hour
	c := connectCluster(t, Options{Addrs: nodes.Addrs(), Engine: o})
	require.NoError(t, c.Set(bg, "a", "v"))
	stalled := nodes.Master(15495) // the slot of "a"
	stalled.Stop()
	returned := startMany(c.Pipeline(), "a", 1000)
	pollUntil(t, func() bool { return c.Stats().Engine.Accepted >= 1+254 && returned.Load() >= 253 })
	release := make(chan struct{})
	bystander := startMany(afterEach(c, func() { <-release }).Pipeline(), "b", 100)
	defer close(release)
	pollUntil(t, func() bool { return bystander.Load() == 100 })
	require.EqualValues(t, 253, returned.Load())
	stalled.Cont()
	pollUntil(t, func() bool { return returned.Load() == 1000 })
}

func TestShutdownAndDoneWaitForTheHooksOfStartedPipelines(t *testing.T) {
	nodes, _ := borrowClusterWithClient(t)
	for name, open := range map[string]func() (c, through *Client){
		"server": func() (c, through *Client) {
			c = connect(t, Options{Addr: nodes.Master(15495).Addr()})
			return c, c
		},
		"cluster": func() (c, through *Client) {
			c = connectCluster(t, Options{Addrs: nodes.Addrs()})
			return c, c
		},
		"master": func() (c, through *Client) {
			c = connectCluster(t, Options{Addrs: nodes.Addrs()})
			require.NoError(t, c.Ping(bg))
			return c, c.MasterOf([]byte("a"))
		},
	} {
		c, through := open()
		entered, release := make(chan struct{}), make(chan struct{})
		startMany(afterEach(through, func() { close(entered); <-release }).Pipeline(), "a", 1)
		<-entered
		ctx, cancel := context.WithTimeout(bg, 200*time.Millisecond)
		_, err := c.Shutdown(ctx)
		cancel()
		var done bool
		select {
		case <-c.Done():
			done = true
		case <-time.After(200 * time.Millisecond):
		}
		close(release)
		require.ErrorIs(t, err, context.DeadlineExceeded, name)
		require.False(t, done, name)
		_, err = c.Shutdown(bg)
		require.NoError(t, err, name)
	}
}

func TestHookOfAStartedPipelineMayShutDown(t *testing.T) {
	bubble(t, scripted.Options{}, Options{}, func(t *testing.T, r *rig) {
		err := errPanicked
		p := afterEach(r.Client, func() { _, err = r.Shutdown(bg) }).Pipeline()
		p.Set("k", "v")
		require.NoError(t, p.Start(bg).Wait())
		require.NoError(t, err)
	})
}
