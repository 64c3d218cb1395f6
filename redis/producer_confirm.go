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
func (c *Client) sendBatchCmd(ctx context.Context, cmd *batchCmd) error {
	c = c.MasterOf(cmd.key)
	engine := c.engine
	if cmd.confirms() {
		if engine = c.confirmingEngine(cmd.confirm); engine == nil {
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

// confirmingEngine returns the engine of c, the client of one primary, for batches that wait for confirm.
// It returns nil if c is closed. It does not block.
func (c *Client) confirmingEngine(confirm WaitOptions) (e *fdengine.Engine) {
	set, l := c.producers, c.leases
	set.mu.Lock()
	defer set.mu.Unlock()
	if e = set.mu.engines[confirm]; e != nil {
		return e
	}
	l.enter(func() {
		var err error
		if e, err = fdengine.New(c.confirmingOptions(confirm)); err != nil {
			panic(err) // New has validated them
		}
		l.users.Go(func() {
			<-l.open.Done()
			_ = e.Close()
			<-e.Done()
		})
		if set.mu.engines == nil {
			set.mu.engines = map[WaitOptions]*fdengine.Engine{}
		}
		set.mu.engines[confirm] = e
	})
	return e
}

func (c *Client) confirmingOptions(confirm WaitOptions) fdengine.Options {
	route := &confirmingRoute{Pool: c.leases.pool, client: c, confirm: confirm}
	o := c.options.engine(route)
	o.Protocol, o.OnPush, o.IdleRelease = route.protocol, c.pushed, 30*time.Second
	o.Gate, o.Observer, o.OnReply, o.Rerouter = nil, nil, nil, nil // the user's are for the shared connection
	if c.cache != nil {
		o.OnReply = c.cache.Written
	}
	if c.pool.router != nil {
		o.Rerouter = route
	}
	if limit := c.options.readTimeout(); limit > 0 {
		o.ReadTimeout = max(limit+c.options.longestWait(), limit) // the sum may overflow
	}
	return o
}

// confirmingRoute connects a confirming engine to its primary, through the pool of dedicated
// connections, and to its peers on the other primaries of a cluster.
type confirmingRoute struct {
	*pool.Pool
	client  *Client
	confirm WaitOptions
	conn    *pool.Conn // of the last Lease; the engine calls Lease and protocol in turn
}

// Lease implements pool.Leaser.
func (r *confirmingRoute) Lease(ctx context.Context) (_ *pool.Conn, err error) {
	r.conn, err = r.client.leases.lease(ctx)
	return r.conn, err
}

func (r *confirmingRoute) protocol() fdengine.Protocol {
	o := &r.client.options
	p := newProtocol(r.conn.Addr(), o.limits())
	p.answered, p.follows = true, r.client.pool.router == nil
	p.watcher = replyWatcher{roles: o.roles, conn: r.conn}
	return p
}

// Reroute implements fdengine.Rerouter.
func (r *confirmingRoute) Reroute(h fdengine.Hint) *fdengine.Engine {
	if c := r.client.pool.router.redirect(h); c != nil {
		return c.confirmingEngine(r.confirm)
	}
	return nil
}
