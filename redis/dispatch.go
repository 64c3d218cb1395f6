package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/defaults"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/lease"
	"github.com/fdengine/fullduplex/redis/internal/limit"
	"github.com/fdengine/fullduplex/redis/internal/pubsub"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// A call passes three layers. Client runs the interceptors. This file chooses between a node and the
// router, and diverts the commands that need another connection. The node sends it. Code below Client
// holds a *core or *node and never calls a method of Client, so interceptors run once.

// core is the state that a node and a router have in common, shared by all views of a Client. Its
// fields are set before first use.
type core struct {
	// Exactly one of node and router is set, and backend is the same value. The hot paths below test
	// router instead of using backend, through which their closures would escape to the heap.
	node    *node
	router  *router
	backend backend
	sharded bool // it is a cluster, or a shard of one

	handle    *Client // the view without hooks
	options   Options // sealed
	dial      dial.Config
	host      pubsub.Host
	leases    *lease.Pool
	catalog   *command.Catalog // shared by all nodes of a cluster
	cursors   cursorLog
	fires     fireState
	producers *producerSet
	policy    retry.Policy
	done      chan struct{}
}

// backend is what differs between a node and a router, apart from sending commands.
type backend interface {
	primaries() []*node
	// primaryOf returns the owner of key, or for nil any primary that answers.
	primaryOf(key []byte) *node
	// awaitTopology waits until primaryOf is based on a slot map, if the backend needs one.
	awaitTopology(ctx context.Context) error
	refresh()
	stream() *fdengine.Stream
	// streamEngine selects the engine for a command of a Stream. slot belongs to that Stream.
	streamEngine(ctx context.Context, cmd fdengine.Command, slot *atomic.Int32) (*fdengine.Engine, error)
	stats() Stats
	// drain closes the leases and waits for the accepted commands. abort fails them.
	drain(ctx context.Context) (fdengine.Report, error)
	abort() error
}

// init sets the fields that depend only on the options.
func (c *core) init(o Options, b backend) {
	c.backend, c.options, c.dial, c.handle = b, o.sealed(), o.dialConfig(), c.view(nil)
	c.dial.Handshake.Peer = dial.NewPeer(o.Credentials != nil, o.Engine.Logger)
	c.catalog, c.producers, c.done = new(command.Catalog), new(producerSet), make(chan struct{})
	c.host = pubsub.Host{Dial: &c.dial, Pushed: c.pushed, PingEvery: cmp.Or(o.Engine.PingEvery, defaults.PingEvery), MaxOutage: o.Engine.MaxOutage}
}

// initLeases completes o and makes the pool of dedicated connections.
func (c *core) initLeases(o lease.Options) {
	o.Blocking, o.Lent = cmp.Or(c.options.Blocking, 1000), cmp.Or(c.options.Lent, 16)
	o.MaxOutage, o.Backoff, o.Refresh = c.dial.MaxOutage, c.dial.Backoff, c.backend.refresh
	c.leases = lease.New(o)
	c.host.Leases, c.policy = c.leases, retry.NewPolicy(c.options.Engine)
	c.policy.Closed = c.leases.Alive.Done()
}

// begin returns the record of a call that sends cmd. It knows the limits of this package's commands
// only. Those of other types apply to each send.
func (c *core) begin(cmd fdengine.Command) retry.Record {
	var s fdengine.Spec
	switch v := cmd.(type) {
	case *Cmd:
		if v != nil {
			s = v.Spec()
		}
	case *Tx:
		s = v.Spec()
	case RefusedWhole:
		s = v.Spec()
	}
	return c.policy.Begin(s)
}

// dispatch sends one command and waits for its reply.
func (c *core) dispatch(ctx context.Context, cmd fdengine.Command) error {
	if err := c.resolve(ctx, cmd, true); err != nil {
		return err
	}
	if v, _ := cmd.(*Cmd); v != nil && v.entry.Conflict == command.Blocks && v.typed() { // also through a custom Doer
		return c.dispatchBlocking(ctx, v)
	}
	if scan := cursorCommand(cmd); scan != nil {
		return c.dispatchScan(ctx, scan)
	}
	if c.router != nil {
		return c.router.do(ctx, cmd)
	}
	if v, _ := cmd.(*Cmd); v != nil && v.entry.Rescue != command.NoRescue {
		return c.node.rescue(ctx, v)
	}
	if c.options.ReplicaReads {
		call := c.begin(cmd)
		return c.node.doRead(ctx, &call, cmd)
	}
	return c.node.engine.Do(ctx, cmd)
}

// dispatchBatch sends a pipeline and waits for its replies.
func (c *core) dispatchBatch(ctx context.Context, cmds []*Cmd, errs []error) error {
	if errs != nil && len(errs) != len(cmds) && (c.router == nil || len(errs) < len(cmds)) {
		return failure.NotSent(nil, fmt.Errorf("redis: DoBatch got %d commands and %d errs", len(cmds), len(errs)))
	}
	call := c.policy.Begin(fdengine.Spec{})
	call.Start()
	if err := c.resolveBatch(ctx, cmds, errs); err != nil {
		return err
	}
	if c.router != nil {
		return c.router.doBatch(ctx, &call, cmds, errs)
	}
	if c.options.ReplicaReads {
		return c.node.doReads(ctx, &call, cmds, errs)
	}
	return c.node.sendBatch(ctx, &call, nil, cmds, nil, errs)
}

// resolveBatch is resolve for DoBatch. It fills errs if it fails.
func (c *core) resolveBatch(ctx context.Context, cmds []*Cmd, errs []error) error {
	err := c.resolveAll(ctx, cmds, true)
	if err == nil || c.router != nil { // other shards may be available
		return nil
	}
	for i := range min(len(errs), len(cmds)) {
		errs[i] = err
	}
	return err
}

// dispatchSubmit queues a command, and waits while the queue is full.
func (c *core) dispatchSubmit(ctx context.Context, cmd fdengine.Command, done fdengine.Completion) error {
	if err := c.resolve(ctx, cmd, c.router != nil); err != nil { // only routing is worth a wait
		return err
	}
	if c.router != nil {
		sent, told := wrapForCluster(cmd, done)
		return c.router.on(cmd, func(master *node) error { return master.engine.Submit(ctx, sent, told) })
	}
	return c.node.engine.Submit(ctx, cmd, done)
}

// dispatchTrySubmit queues a command without waiting.
func (c *core) dispatchTrySubmit(cmd fdengine.Command, done fdengine.Completion) error {
	_ = c.resolve(context.Background(), cmd, false) // cannot fail without waiting
	if c.router != nil {
		sent, told := wrapForCluster(cmd, done)
		return c.router.on(cmd, func(master *node) error { return master.engine.TrySubmit(sent, told) })
	}
	return c.node.engine.TrySubmit(cmd, done)
}

// dispatchCached answers a read from the cache of its node, and sends any other command as usual.
func (c *core) dispatchCached(ctx context.Context, cmd fdengine.Command, ttl time.Duration) (err error) {
	n := c.node
	read, ok := cmd.(*Cmd)
	if ok && c.router == nil && n.cache.Current() && read.answerFrom(n.cache) { // only cacheable reads are there
		return nil
	}
	if !ok || c.options.CacheBytes == 0 || !read.cacheable() {
		return c.dispatch(c.onPrimary(ctx), cmd)
	}
	if c.router != nil {
		if n, err = c.router.nodeFor(cmd); err != nil {
			return err
		}
	}
	left := startTimeout(read)
	defer left.restore()
	resend, err := n.readCached(ctx, read, ttl, c.router != nil, left)
	if resend {
		left.update()
		return c.dispatch(c.onPrimary(ctx), cmd)
	}
	return err
}

// dispatchBlocking sends one command on a dedicated connection.
func (c *core) dispatchBlocking(ctx context.Context, cmd *Cmd) error {
	if err := c.resolve(ctx, cmd, true); err != nil {
		return err
	}
	if err := cmd.checkOwn(false); err != nil {
		return failure.NotSent(nil, err)
	}
	ctx, cancel := limitsOf(cmd).Apply(ctx)
	defer cancel()
	conn, err := c.follow(ctx, firstCommand{cmd: cmd, since: time.Now()})
	if err == nil {
		conn.Close()
	}
	return failure.Timed(ctx, err)
}

// dispatchScan sends a command with a cursor.
func (c *core) dispatchScan(ctx context.Context, cmd *Cmd) error {
	at := 2 // the index of the cursor
	if command.IsWord(cmd.args.At(0), "SCAN") {
		at = 1
	}
	malformed := cmd.check() != nil || cmd.args.Count() <= at
	switch {
	case c.router != nil && at == 1:
		return c.router.scan(ctx, cmd)
	case c.router != nil && malformed:
		return c.router.do(ctx, cmd)
	case malformed:
		return c.node.engine.Do(ctx, cmd)
	}
	return c.continueScan(ctx, cmd, at)
}

// dispatchScript sends cmd, the EVALSHA of s. If the server lacks the script, it turns cmd into an EVAL.
func (c *core) dispatchScript(ctx context.Context, s *Script, cmd *Cmd) error {
	began := time.Now()
	if !c.dial.Handshake.Peer.Bare() {
		known := Build("SCRIPT").Arg("EXISTS").Arg(s.digest)
		var err error
		if s.whole || cmd.class == carry.Replay {
			err = c.dispatch(ctx, s.vouched(cmd))
		} else if err = c.dispatch(ctx, &Tx{cmds: []*Cmd{known, cmd}, timeout: cmd.timeout, fast: cmd.fast}); cmd.replied() {
			err = cmd.err
		}
		var e *ServerError
		var t *TxError
		if !errors.As(err, &e) {
			return err
		}
		// The ACL or a full server may allow EVAL but refuse the transaction, which then did not run.
		fate := fdengine.FateOf(err)
		denied := errors.As(err, &t) && t.Aborted && fate != carry.MaybeExecuted && (e.Code == "NOPERM" || failure.HasPrefixFold(e.Message, "unknown command"))
		if !denied && !abortedByOOM(err) && (!e.unknownScript() || fate != carry.Answered) {
			return err
		}
		if exists, _ := SliceOf(known, (*resp.Reader).Bool); len(exists) == 1 && exists[0] {
			return err // the script itself replied NOSCRIPT
		}
	}
	cmd.forget()
	cmd.args, cmd.looked = cmd.args.Replace(map[int]string{0: s.command("EVAL"), 1: s.source}), false
	cmd.timeout = limit.Remaining(cmd.timeout, time.Since(began))
	return c.dispatch(ctx, s.vouched(cmd))
}

// onNode calls f with the node that serves cmd; see router.on.
func (c *core) onNode(cmd fdengine.Command, f func(*node) error) error {
	if c.router != nil {
		return c.router.on(cmd, f)
	}
	return f(c.node)
}

// likelyNode returns the node that owns the key of cmd, without checking that it can serve cmd.
func (c *core) likelyNode(cmd *Cmd) *node {
	if c.router != nil {
		key, _ := cmd.Key()
		return c.router.primaryOf(key)
	}
	return c.node
}

// lend borrows a connection. In a cluster that is put off until the first command selects a shard.
func (c *core) lend(ctx context.Context) (*Conn, error) {
	if c.router == nil {
		since := time.Now()
		return c.node.take(ctx, lease.Lent, &since)
	}
	if c.leases.Open.Err() != nil {
		return nil, failure.NotSent(fdengine.ErrClosed, nil)
	}
	conn := &Conn{unbound: c.router}
	conn.doer = conn
	return conn, nil
}

func (c *core) shutdown(ctx context.Context) (fdengine.Report, error) {
	undrained := c.producers.shutdown(ctx)
	r, err := c.backend.drain(ctx)
	return r, errors.Join(cmp.Or(err, undrained), c.leases.Drain(ctx, &r))
}

func (c *core) close() error {
	c.producers.close()
	c.leases.Close()
	c.leases.Kill()
	return c.backend.abort()
}

// pushed passes a push frame to OnPush.
func (c *core) pushed(frame []byte) {
	if c.options.OnPush != nil {
		err := panics.Catch("OnPush", func() error { c.options.OnPush(frame); return nil })
		if err != nil {
			c.options.Engine.Logger.Log(slog.LevelWarn, "user code failed", "error", err)
		}
	}
}

// serverOf returns the address of the primary that owns key; see Call.Addr.
func (c *core) serverOf(key []byte) string {
	if addr := c.backend.primaryOf(key).primary.Load(); addr != nil {
		return *addr
	}
	if len(c.options.Addrs) > 0 {
		return c.options.Addrs[0]
	}
	return c.options.Addr
}
