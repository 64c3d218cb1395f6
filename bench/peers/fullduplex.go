package main

import (
	"context"
	"sync/atomic"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// counter is a minimal Observer that only counts events.
type counter struct{ events atomic.Int64 }

func (c *counter) Observe(fdengine.Event) { c.events.Add(1) }

// idleTracer records nothing, so it shows what tracing costs the client itself.
type idleTracer struct{}

func (idleTracer) StartCall(ctx context.Context, _ redis.CallInfo) (context.Context, func(redis.CallResult)) {
	return ctx, func(redis.CallResult) {}
}

func openFullduplex(o fdengine.Observer) func(string, load) (store, error) {
	return func(addr string, l load) (store, error) {
		r, err := redis.New(redis.Options{Addr: addr, TLS: l.tls(), Engine: fdengine.Options{Observer: o}})
		if err != nil {
			return store{}, err
		}
		if l.traced {
			r = r.WithTracer(idleTracer{})
		}
		s := fullduplexStore(r)
		switch {
		case l.lent:
			conn, err := r.Lend(context.Background())
			if err != nil {
				return s, err
			}
			lent := typedStore(redis.Typed(conn))
			lent.close = s.close // also closes the lent connection
			return lent, nil
		case l.borrowed:
			s.pipeline = func(ctx context.Context, keys []string, value string) error {
				return execSets(ctx, borrowIfSupported(r.Pipeline()), keys, value)
			}
		case l.reused:
			s.newSubmit = func() submitFunc { return reusingSubmit(r, l.batch) }
		}
		return s, nil
	}
}

// borrowIfSupported lets the benchmark compile against a baseline that lacks Pipeline.Borrow.
func borrowIfSupported(p *redis.Pipeline) *redis.Pipeline {
	if b, ok := any(p).(interface{ Borrow() *redis.Pipeline }); ok {
		return b.Borrow()
	}
	return p
}

// reusingSubmit returns a submitFunc for one caller. Each call resets and reuses the same n Cmds.
func reusingSubmit(c *redis.Client, n int) submitFunc {
	cmds := make([]redis.Cmd, n)
	return func(ctx context.Context, key, value string, _, _ int) error {
		all := newCountdown(len(cmds))
		for i := range cmds {
			if err := c.Submit(ctx, cmds[i].Reset("SET").Arg(key).Arg(value), all); err != nil {
				return err
			}
		}
		return all.wait()
	}
}

func execSets(ctx context.Context, p *redis.Pipeline, keys []string, value string) error {
	for _, key := range keys {
		p.Set(key, value)
	}
	return p.Exec(ctx)
}

func fullduplexStore(c *redis.Client) store {
	s := typedStore(redis.Typed(c))
	s.submit = func(ctx context.Context, key, value string, n, spins int) error {
		return submitEach(ctx, c, key, value, n, spins)
	}
	s.close = func() error {
		err := c.Close()
		<-c.Done()
		return err
	}
	return s
}

// typedStore returns the part of a store that needs only the typed methods.
func typedStore(c *redis.Commands) store {
	return store{
		set: func(ctx context.Context, key, value string) error { return c.Set(ctx, key, value) },
		get: func(ctx context.Context, key string) (string, error) { return c.Get(ctx, key) },
		incr: func(ctx context.Context, key string) error {
			_, err := c.Incr(ctx, key)
			return err
		},
		pipeline: func(ctx context.Context, keys []string, value string) error {
			return execSets(ctx, c.Pipeline(), keys, value)
		},
		mixed: func(ctx context.Context, key, value, counter string, n int) error {
			p := c.Pipeline()
			gets := make([]*redis.Result[string], n)
			counts := make([]*redis.Result[int64], n)
			for i := range n {
				p.Set(key, value)
				gets[i], counts[i] = p.Get(key), p.Incr(counter)
			}
			if err := p.Exec(ctx); err != nil {
				return err
			}
			return checkMixed(value, n, func(i int) (string, int64, error) { return gets[i].Val(), counts[i].Val(), nil })
		},
	}
}

// countdown waits for a number of submitted commands.
type countdown struct {
	left atomic.Int32
	err  atomic.Pointer[error]
	done chan struct{}
}

func newCountdown(n int) *countdown {
	c := &countdown{done: make(chan struct{})}
	c.left.Store(int32(n))
	return c
}

// Complete implements fdengine.Completion.
func (c *countdown) Complete(_ fdengine.Command, err error) {
	if err != nil {
		failure := err // copied so that err escapes to the heap only on failure
		c.err.Store(&failure)
	}
	if c.left.Add(-1) == 0 {
		close(c.done)
	}
}

// wait blocks until all commands have completed. If any failed, it returns one of the errors.
func (c *countdown) wait() error {
	<-c.done
	if err := c.err.Load(); err != nil {
		return *err
	}
	return nil
}
