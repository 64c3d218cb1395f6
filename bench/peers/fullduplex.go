package main

import (
	"context"
	"errors"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// counter is an Observer that does what the cheapest useful one does.
type counter struct{ events atomic.Int64 }

func (c *counter) Observe(fdengine.Event) { c.events.Add(1) }

func openFullduplex(o fdengine.Observer) func(string, cell) (store, error) {
	return func(addr string, c cell) (store, error) {
		r, err := redis.New(redis.Options{Addr: addr, TLS: c.tls(), Engine: fdengine.Options{Observer: o}})
		return fullduplexStore(r), err
	}
}

func fullduplexStore(c *redis.Client) store {
	return store{
		set: func(ctx context.Context, key, value string) error { return c.Set(ctx, key, value) },
		get: func(ctx context.Context, key string) (string, error) { return c.Get(ctx, key) },
		incr: func(ctx context.Context, key string) error {
			_, err := c.Incr(ctx, key)
			return err
		},
		pipeline: func(n int) setter {
			p := c.Pipeline()
			return func(ctx context.Context, key, value string) error {
				for range n {
					p.Set(key, value)
				}
				return p.Exec(ctx)
			}
		},
		close: func() error {
			err := c.Close()
			<-c.Done()
			return err
		},
	}
}

// group waits for a number of submitted commands.
type group struct {
	left atomic.Int32
	err  atomic.Pointer[error]
	free chan *group
}

// Complete implements fdengine.Completion.
func (g *group) Complete(_ fdengine.Command, err error) {
	if err != nil {
		first := err // so that only a failure puts it on the heap
		g.err.Store(&first)
	}
	if g.left.Add(-1) == 0 {
		g.free <- g
	}
}

// million is how many commands a silent server leaves unanswered before it resets the connection.
const million = 1_000_000

// stateless is a command that may be under way many times at once, since it only compares its reply.
type stateless struct{ *redis.Cmd }

func (stateless) DecodeReply(r fdengine.Reply) error {
	if string(r.Frame) != "+OK\r\n" {
		return wrongReply(string(r.Frame))
	}
	return nil
}

// measureReplay has a million commands unanswered when the connection dies, and then sends a million more.
func measureReplay(addr string) (r result, err error) {
	c, err := redis.New(redis.Options{Addr: addr, Engine: fdengine.Options{
		Window: million, WindowBytes: million << 8, Queue: million, QueueBytes: million << 8, ReadTimeout: time.Minute,
	}})
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, fullduplexStore(c).close()) }()
	if err := c.Ping(context.Background()); err != nil {
		return r, err
	}
	cmd := stateless{redis.Set("user:session:001", cell{size: 64}.value())}
	encoded, err := cmd.AppendRequest(nil)
	if err != nil {
		return r, err
	}
	g := &group{free: make(chan *group, 1)}
	submit := func(n int) error {
		for range n {
			if err := c.Submit(context.Background(), cmd, g); err != nil {
				return err
			}
		}
		return nil
	}
	// finish submits the last n of a million and returns how long it took until all were answered.
	finish := func(n int) (time.Duration, error) {
		begun := time.Now()
		if err := submit(n); err != nil {
			return 0, err
		}
		<-g.free
		if err := g.err.Load(); err != nil {
			return 0, *err
		}
		return time.Since(begun), nil
	}

	before := heap()
	g.left.Store(million)
	if err := submit(million - 1); err != nil {
		return r, err
	}
	r[memory] = (heap()-before)/million - float64(len(encoded))
	again, err := finish(1) // at which the server resets the connection
	if err != nil {
		return r, err
	}
	g.left.Store(million)
	steady, err := finish(million)
	if err != nil {
		return r, err
	}
	r[replay] = float64(again) / float64(steady)
	return r, nil
}

func heap() float64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}
