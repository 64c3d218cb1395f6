package redis

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/cache"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// Blocking runs one command that may block (BLPOP and its relatives, XREAD and XREADGROUP with
// BLOCK) on a connection of its own, and waits for its reply, for as long as the server holds
// it, and before that while Options.Blocking others are waiting. The command runs at most once: it moves to
// a new master if the old one refuses it, and otherwise fails with [ErrMasterChanged], fate
// MaybeExecuted. To wait for replicas use [Client.DoAndWait].
//
// When ctx ends, the server is told to stop blocking, and nothing is lost: either the command has
// taken something after all, and Blocking returns nil with that reply; or it returns an error that
// matches ctx.Err(), with fate Answered when the server said that it took nothing. That takes two
// round trips more, at most Options.CancelWait. When the server cannot be asked (no right to CLIENT
// UNBLOCK, no answer, another server by now), the connection is cut, fate MaybeExecuted.
func (c *Client) Blocking(ctx context.Context, cmd *Cmd) error {
	if c.tracer != nil {
		return c.traced(ctx, describe(cmd), func(ctx context.Context) error { return c.untraced.Blocking(ctx, cmd) })
	}
	if err := c.resolve(ctx, cmd, true); err != nil {
		return err
	}
	if err := cmd.checkOwn(false); err != nil {
		return failure.NotSent(nil, err)
	}
	ctx, cancel := failure.Within(ctx, cmd.Spec().Timeout)
	defer cancel()
	if cmd.fast {
		ctx = context.WithValue(ctx, failFastKey{}, true)
	}
	conn, err := c.follow(ctx, firstCommand{cmd: cmd, since: time.Now()})
	if err == nil {
		conn.Close()
	}
	return err
}

// elsewhere says whether err is a server's word that it did not run a command, because another one is
// the primary now: c can find that.
func (c *Client) elsewhere(err error) bool {
	if errors.Is(err, ErrMasterChanged) {
		return fdengine.FateOf(err) == carry.NotSent
	}
	var e *ServerError
	if !errors.As(err, &e) || c.options.find == nil && c.router == nil && e.Code != "REDIRECT" {
		return false
	}
	v := judge(e, "")
	return v.Ran == fdengine.RanNo && (v.Then == fdengine.Reroute || v.Then == fdengine.RetryHere)
}

// redirected tells who routes the commands of a cluster what a server has said on a connection that
// has no engine. It returns the master that is to be asked this one time; nil: none.
func (c *Client) redirected(v fdengine.Verdict) (importing *Client) {
	if r := c.options.Engine.Rerouter; r != nil && v.Then == fdengine.Reroute {
		r.Reroute(v.Hint)
		if r := c.pool.router; r != nil && len(v.Hint.Prefix) > 0 {
			return r.masterAt(v.Hint.Addr)
		}
	}
	return nil
}

// unblock makes the server answer the command that conn waits for; false: it could not, and conn
// must be cut. Closing the connection alone could lose an element, which the server may pop for it
// before it notices. answered is closed when the answer is there.
func (c *Client) unblock(conn *pool.Conn, answered <-chan struct{}) bool {
	wait := cmp.Or(c.options.CancelWait, 500*time.Millisecond)
	session, _ := conn.Session.(*Session)
	if wait < 0 || session == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	// The id means something only to the server that gave it; a failover may lead to another.
	if fdengine.FateOf(c.Ping(ctx)) != carry.Answered {
		return false
	}
	if shared := c.pool.session.Load(); shared == nil || shared.Server != session.Server {
		return false
	}
	// It may reach the server before the command does: then it is asked again.
	for pause := time.Millisecond; ; pause *= 2 {
		if c.Do(ctx, Build("CLIENT").Arg("UNBLOCK").ArgInt(session.ID)) != nil {
			return false
		}
		select {
		case <-answered:
			return true
		case <-ctx.Done():
			return false
		case <-time.After(pause):
		}
	}
}

// sharedPool is the pool of the shared connection. It notes the session of the one that is in use.
type sharedPool struct {
	*pool.Pool
	router  *router // of a cluster; else nil
	session atomic.Pointer[Session]
	conn    atomic.Pointer[pool.Conn] // on lease; nil: none
	addr    string                    // of the connection; the engine's goroutine has it
	cache   *cache.Cache              // nil: there is none

	unreached atomic.Bool               // the last dial of the client has failed, for this pool or the other one
	stalled   atomic.Bool               // the server has stopped answering; set by watch
	failedAt  atomic.Pointer[time.Time] // of the last failed dial; set before unreached
}

// Dialing says whether ctx comes from what makes a connection that the shared one may have to wait for.
func (p *sharedPool) Dialing(ctx context.Context) bool {
	return p.Pool.Dialing(ctx) || p.router.dialing(ctx)
}

// note is told how a Lease of either pool ended.
func (p *sharedPool) note(err error) {
	if err == nil || errors.As(err, new(*pool.DialError)) {
		if err != nil {
			p.failedAt.Store(new(time.Now()))
		}
		p.unreached.Store(err != nil)
	}
}

// Lease implements pool.Leaser.
func (p *sharedPool) Lease(ctx context.Context) (*pool.Conn, error) {
	c, err := p.Pool.Lease(ctx)
	p.note(err)
	if err != nil {
		p.session.Store(nil)
		return nil, err
	}
	s, _ := c.Session.(*Session)
	p.session.Store(s)
	p.conn.Store(c)
	p.addr = c.Addr()
	p.cache.Track(c)
	return c, nil
}

// Put implements pool.Leaser.
func (p *sharedPool) Put(c *pool.Conn) {
	p.cache.Track(nil)
	p.conn.CompareAndSwap(c, nil)
	p.Pool.Put(c)
}

// Remove implements pool.Leaser.
func (p *sharedPool) Remove(c *pool.Conn, why error) {
	p.cache.Track(nil)
	p.conn.CompareAndSwap(c, nil)
	p.Pool.Remove(c, why)
}
