package redis

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// WAIT blocks its connection, so confirmed batches have an engine of their own on each primary. There
// is one for each kind of confirmation, so that a producer that lacks replicas delays only its equals.

// sendBatchCmd runs cmd on the primary of its key.
func (c *core) sendBatchCmd(ctx context.Context, cmd *batchCmd) error {
	n := c.backend.primaryOf(cmd.key)
	engine := n.engine
	if cmd.confirms() {
		if engine = n.confirmingEngine(cmd.confirm); engine == nil {
			return failure.NotSent(fdengine.ErrClosed, nil)
		}
	}
	return engine.Do(ctx, cmd)
}

// waitTime returns the timeout of WAIT after the given number of attempts. It starts short enough for
// all lanes to get a reply in time, since their WAITs run in turn. It grows because each resend is a new
// write, which a lagging replica must catch up with.
func (s *sender) waitTime(attempts int) time.Duration {
	first := min(time.Second, s.options.Timeout/time.Duration(2*s.options.Lanes))
	return min(first<<min(attempts, 20), s.client.options.longestWait())
}

// longestWait is how long a producer's WAIT may block its connection.
func (o Options) longestWait() time.Duration {
	if limit := o.readTimeout(); limit > 0 {
		return min(limit, time.Minute)
	}
	return 5 * time.Second
}

// confirmingEngine returns the engine of n, the client of one primary, for batches that wait for confirm.
// It returns nil if n is closed. It does not block.
func (n *node) confirmingEngine(confirm WaitOptions) (e *fdengine.Engine) {
	set, l := n.producers, n.leases
	set.mu.Lock()
	defer set.mu.Unlock()
	if e = set.mu.engines[confirm]; e != nil {
		return e
	}
	if !l.Hold() {
		return nil
	}
	e, err := fdengine.New(n.confirmingOptions(confirm))
	if err != nil {
		panic(err) // New has validated them
	}
	go func() {
		defer l.Release()
		<-l.Open.Done()
		_ = e.Close()
		<-e.Done()
	}()
	if set.mu.engines == nil {
		set.mu.engines = map[WaitOptions]*fdengine.Engine{}
	}
	set.mu.engines[confirm] = e
	return e
}

func (n *node) confirmingOptions(confirm WaitOptions) fdengine.Options {
	route := &confirmingRoute{Pool: n.leases.Conns, node: n, confirm: confirm}
	o := n.options.engine(route)
	o.Protocol, o.OnPush, o.IdleRelease = route.protocol, n.pushed, 30*time.Second
	o.Gate, o.Observer, o.OnReply, o.Rerouter = nil, nil, nil, nil // the user's are for the shared connection
	if n.cache != nil {
		o.OnReply = n.cache.Written
	}
	if n.owner != nil {
		o.Rerouter = route
	}
	if limit := n.options.readTimeout(); limit > 0 {
		o.ReadTimeout = max(limit+n.options.longestWait(), limit) // the sum may overflow
	}
	return o
}

// confirmingRoute connects a confirming engine to its primary, through the pool of dedicated
// connections, and to its peers on the other primaries of a cluster.
type confirmingRoute struct {
	*pool.Pool
	node    *node
	confirm WaitOptions
	conn    *pool.Conn // of the last Lease; the engine calls Lease and protocol in turn
}

// Lease implements pool.Leaser.
func (r *confirmingRoute) Lease(ctx context.Context) (_ *pool.Conn, err error) {
	r.conn, err = r.node.leases.DialOnce(ctx)
	return r.conn, err
}

func (r *confirmingRoute) protocol() fdengine.Protocol {
	p := r.node.newProtocol(r.conn.Addr(), r.conn)
	p.follows = r.node.owner == nil
	return p
}

// Reroute implements fdengine.Rerouter.
func (r *confirmingRoute) Reroute(h fdengine.Hint) *fdengine.Engine {
	if c := r.node.owner.redirect(h); c != nil {
		return c.confirmingEngine(r.confirm)
	}
	return nil
}
