package redis

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// Client is one server, or the primary of several, reached over one connection that all callers
// share; or, from NewCluster, a cluster of them. Its methods may be called from any goroutine. It
// dials when there is work, and again after a failure.
type Client struct {
	commands

	options Options
	router  *router          // of a cluster, whose masters have a Client each; else nil
	engine  *fdengine.Engine // nil for a cluster, as pool is
	pool    *sharedPool
	cache   *cache // nil: there is none
	finder  finder // of the primary; nil when there is one address
	leases  *leases
	done    chan struct{}
	primary *atomic.Pointer[string] // the address discovered last; nil for a cluster

	// Set in the shallow copy that WithTracer makes, so no field may change after construction.
	tracer   Tracer
	untraced *Client
}

// New makes a Client. It does not dial; an error means that o is not valid.
func New(o Options) (*Client, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	c := &Client{options: o.sealed(), pool: new(sharedPool), done: make(chan struct{})}
	c.shared = c
	c.pool.router, _ = o.Engine.Rerouter.(*router)
	c.options.peer = cmp.Or(o.peer, o.newPeer())
	c.initDiscovery()
	c.trackPrimary()
	shared := c.options
	if o.CacheBytes > 0 {
		c.cache = newCache(o.CacheBytes)
		c.pool.cache, shared.tracks, shared.OnPush = c.cache, true, c.invalidated
		shared.Engine.OnReply = c.answered
	}
	own, main := c.options.ownPool(), shared.pool()
	if o.OnConnect != nil {
		own.OnConnect, main.OnConnect = c.onConnect, c.onConnect
	}
	second, err := pool.New(own)
	if err == nil {
		c.pool.Pool, err = pool.New(main)
	}
	if err == nil {
		engine := shared.engine(c.pool)
		if c.cache != nil {
			engine.Protocol = shared.tracking(engine.Protocol)
		}
		c.engine, err = fdengine.New(engine)
	}
	if err != nil {
		return nil, err
	}
	c.leases = newLeases(c, second)
	c.startDiscovery()
	go c.reap()
	return c, nil
}

// reap closes what else there is when the engine has ended, and tells Done.
func (c *Client) reap() {
	<-c.engine.Done()
	if c.leases.close() {
		c.leases.kill() // no Shutdown waits for what runs there
	}
	<-c.leases.alive.Done()
	c.leases.users.Wait()
	_ = c.pool.Close()
	<-c.pool.Done()
	<-c.leases.pool.Done()
	c.stopDiscovery()
	close(c.done)
}

// moved says that the primary is at addr now.
func (c *Client) moved(addr string, abort bool) {
	c.primary.Store(&addr)
	c.pool.Moved(addr, abort)
	c.leases.pool.Moved(addr, abort)
}

// Do sends cmd and waits for its reply. The error is nil, a *ServerError, an *fdengine.CallError,
// or what refused the command; fdengine.FateOf says whether it may have run. When ctx ends first,
// Do returns at once and the engine does not touch cmd any more.
func (c *Client) Do(ctx context.Context, cmd fdengine.Command) error {
	if c.tracer != nil {
		return c.traced(ctx, describe(cmd), func(ctx context.Context) error { return c.untraced.Do(ctx, cmd) })
	}
	if err := c.resolve(ctx, cmd, true); err != nil {
		return err
	}
	if v, _ := cmd.(*Cmd); v != nil && v.entry.why == blocks && v.typed() { // also through a custom Doer
		return c.Blocking(ctx, v)
	}
	if scan := cursorCommand(cmd); scan != nil {
		return c.scan(ctx, scan)
	}
	if c.router != nil {
		return c.router.do(ctx, cmd)
	}
	if c.options.ReplicaReads {
		return c.doRead(ctx, cmd)
	}
	return c.engine.Do(ctx, cmd)
}

// Submit queues cmd; done is told its outcome, exactly once, if and only if Submit returns nil. ctx
// bounds the wait for room in the queue, and its deadline the command.
func (c *Client) Submit(ctx context.Context, cmd fdengine.Command, done fdengine.Completion) error {
	if c.tracer != nil {
		return c.tracedSubmit(ctx, cmd, done, func(ctx context.Context, done fdengine.Completion) error {
			return c.untraced.Submit(ctx, cmd, done)
		})
	}
	if err := c.resolve(ctx, cmd, c.router != nil); err != nil { // only routing is worth a wait
		return err
	}
	if c.router != nil {
		sent, told := routed(cmd, done)
		return c.router.on(cmd, func(master *Client) error { return master.engine.Submit(ctx, sent, told) })
	}
	return c.engine.Submit(ctx, cmd, done)
}

// TrySubmit is Submit without waiting: fdengine.ErrQueueFull when there is no room.
func (c *Client) TrySubmit(cmd fdengine.Command, done fdengine.Completion) error {
	if c.tracer != nil {
		return c.tracedSubmit(context.Background(), cmd, done, func(_ context.Context, done fdengine.Completion) error {
			return c.untraced.TrySubmit(cmd, done)
		})
	}
	_ = c.resolve(context.Background(), cmd, false) // cannot fail without waiting
	if c.router != nil {
		sent, told := routed(cmd, done)
		return c.router.on(cmd, func(master *Client) error { return master.engine.TrySubmit(sent, told) })
	}
	return c.engine.TrySubmit(cmd, done)
}

// DoBatch sends commands in order and waits for all; errs[i] is the outcome of cmds[i], where errs
// is not nil. It returns the first error; when there is none, each has a reply. Each stands alone:
// use a Tx for all or nothing, a Stream for nothing after a failure. That of Engine takes a Tx
// among them.
func (c *Client) DoBatch(ctx context.Context, cmds []*Cmd, errs []error) error {
	if c.tracer != nil {
		return c.traced(ctx, describeBatch("PIPELINE", cmds), func(ctx context.Context) error {
			return c.untraced.DoBatch(ctx, cmds, errs)
		})
	}
	if err := c.resolveBatch(ctx, cmds, errs); err != nil {
		return err
	}
	if c.router != nil {
		return c.router.doBatch(ctx, cmds, errs)
	}
	if c.options.ReplicaReads {
		return c.doReads(ctx, cmds, errs)
	}
	all := commandSlices.Get().(*[]fdengine.Command)
	for _, cmd := range cmds {
		*all = append(*all, cmd)
	}
	err := c.engine.DoBatch(ctx, *all, errs)
	if len(cmds) <= maxPooledBatch {
		clear(*all)
		*all = (*all)[:0]
		commandSlices.Put(all)
	}
	return err
}

var commandSlices = sync.Pool{New: func() any { return new([]fdengine.Command) }}

// Stream returns a handle for commands in order, of which none is sent after one that may not have run.
// An error reply of the server is an answer like any other, but for those by which it refuses to serve now,
// such as READONLY or CLUSTERDOWN: they break the Stream, until its Reset.
func (c *Client) Stream() *fdengine.Stream {
	if c.tracer != nil {
		s := c.untraced.Stream()
		s.Trace(func(ctx context.Context, cmd fdengine.Command) (context.Context, func(error)) {
			return c.startCall(ctx, describe(cmd))
		})
		return s
	}
	if c.router != nil {
		return c.router.stream()
	}
	return c.engine.Stream()
}

// Ping asks the server for a PONG; of a cluster any master.
func (c *Client) Ping(ctx context.Context) error {
	if c.tracer != nil {
		return c.traced(ctx, operation{name: "PING"}, c.untraced.Ping)
	}
	return c.any().engine.Ping(ctx)
}

// Ready is closed when there has been a first usable connection. The client dials only when there
// is work: Ping asks for one.
func (c *Client) Ready() <-chan struct{} { return c.any().engine.Ready() }

// Engine is the engine behind the client, for what the client does not offer. Closing it closes the
// client. A cluster has one for each of its Masters, and returns nil.
func (c *Client) Engine() *fdengine.Engine { return c.engine }

// any is c, or the client of a master that serves.
func (c *Client) any() *Client {
	if c.router != nil {
		return c.router.any()
	}
	return c
}

// Shutdown ends the subscriptions, takes no more commands, waits until those accepted have settled,
// or ctx ends and the rest is failed, and reports how they ended. A command that blocks on the
// server is waited for like any other. It may be called again and by several goroutines.
func (c *Client) Shutdown(ctx context.Context) (fdengine.Report, error) {
	var r fdengine.Report
	var err error
	if c.router != nil {
		r, err = c.router.shutdown(ctx, c.leases)
	} else {
		c.leases.close()
		r, err = c.engine.Shutdown(ctx)
	}
	return r, errors.Join(err, c.leases.drain(ctx, &r))
}

// Close fails what is unsettled and ends the client, without waiting.
func (c *Client) Close() error {
	c.leases.close()
	c.leases.kill()
	if c.router != nil {
		c.router.close()
		return nil
	}
	return c.engine.Close()
}

// Done is closed when the client has ended and its goroutines and connections are gone.
func (c *Client) Done() <-chan struct{} { return c.done }

// pushed hands a frame that answers nothing to OnPush.
func (c *Client) pushed(frame []byte) {
	if c.options.OnPush != nil {
		err := panics.Catch("OnPush", func() error { c.options.OnPush(frame); return nil })
		if err != nil {
			c.options.Engine.Logger.Log(slog.LevelWarn, "user code failed", "error", err)
		}
	}
}
