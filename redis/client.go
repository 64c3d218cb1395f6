package redis

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/cache"
	"github.com/fdengine/fullduplex/redis/internal/command"
)

// Client is a client of one server, of the primary among several, or of a cluster (see
// [NewCluster]). It is safe for concurrent use, and all callers share one connection per primary.
// It dials on first use and reconnects automatically.
type Client struct {
	commands

	options Options
	router  *router          // of a cluster, whose masters have a Client each; else nil
	engine  *fdengine.Engine // nil for a cluster, as pool is
	pool    *sharedPool
	cache   *cache.Cache // nil: there is none
	finder  finder       // of the primary; nil when there is one address
	leases  *leases
	done    chan struct{}
	primary *atomic.Pointer[string] // the address discovered last; nil for a cluster

	producers *producerSet

	// Set in the shallow copy that WithTracer makes, so no field may change after construction.
	tracer   Tracer
	untraced *Client
}

// New makes a Client. It does not dial; an error means that o is not valid.
func New(o Options) (*Client, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	c := &Client{options: o.sealed(), pool: new(sharedPool), done: make(chan struct{}), producers: new(producerSet)}
	c.shared = c
	c.pool.router, _ = o.Engine.Rerouter.(*router)
	c.options.peer = cmp.Or(o.peer, o.newPeer())
	c.initDiscovery()
	c.trackPrimary()
	shared := c.options
	if o.CacheBytes > 0 {
		c.cache = cache.New(o.CacheBytes)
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

// Do sends cmd, usually a [*Cmd] or [*Tx], and waits for its reply. An error reply is a
// [*ServerError] and a delivery failure is a [*fdengine.CallError]; [fdengine.FateOf] reports
// whether the command may have run. If ctx is done first, Do returns at once and cmd can be reused.
func (c *Client) Do(ctx context.Context, cmd fdengine.Command) error {
	if c.tracer != nil {
		return c.traced(ctx, describe(cmd), func(ctx context.Context) error { return c.untraced.Do(ctx, cmd) })
	}
	if err := c.resolve(ctx, cmd, true); err != nil {
		return err
	}
	if v, _ := cmd.(*Cmd); v != nil && v.entry.Conflict == command.Blocks && v.typed() { // also through a custom Doer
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

// Submit queues cmd and returns without waiting for the reply. If and only if it returns nil, done
// is called exactly once with the result; do not use cmd until then. While the queue is full,
// Submit blocks until ctx is done. A deadline of ctx also applies to the queued command.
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

// TrySubmit is like [Client.Submit], but returns [fdengine.ErrQueueFull] instead of blocking.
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

// DoBatch pipelines cmds in order, waits for all of them and returns the first error. errs is nil
// or as long as cmds; errs[i] receives the result of cmds[i]. The returned error has the fate
// NotSent only if no command was sent.
//
// The commands are independent: a failure does not stop the others, so check errs before retrying
// any of them. A read is not replayed if a later command of the batch may change its result.
//
// Use a [Tx] for a transaction, or [Client.Stream] to stop after a lost command. To pipeline
// several transactions, use [fdengine.SubmitAll].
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
	return c.sendAll(ctx, cmds, errs, false)
}

// Stream returns an ordered sequence of commands that stops sending after one that may not have
// run. Ordinary error replies do not break it. Those that mean the server is unavailable, such as
// READONLY or CLUSTERDOWN, break it until [fdengine.Stream.Reset].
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

// Engine returns the underlying engine; closing it closes the client. It is nil for a cluster,
// where each of [Client.Masters] has its own.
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
// server is waited for like any other. Producers with unfinished jobs are shut down first. It may be
// called again and by several goroutines.
func (c *Client) Shutdown(ctx context.Context) (fdengine.Report, error) {
	undrained := c.producers.shutdown(ctx)
	var r fdengine.Report
	var err error
	if c.router != nil {
		r, err = c.router.shutdown(ctx, c.leases)
	} else {
		c.leases.close()
		r, err = c.engine.Shutdown(ctx)
	}
	return r, errors.Join(cmp.Or(err, undrained), c.leases.drain(ctx, &r))
}

// Close fails all pending commands and closes the client without waiting. [Client.Shutdown] drains
// them first.
func (c *Client) Close() error {
	c.producers.close()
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
