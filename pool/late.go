package pool

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/internal/dialctx"
)

// A dial is late if its Lease has stopped waiting at the time set with dialctx.Until. It runs on
// until DialTimeout, and its connection becomes idle.
//
// A late dial may be slow, or may never be answered although the server is back. So the next such
// Lease claims it, dials as well, and takes whichever connects first. If neither does in time, only
// the older one runs on. There are thus at most two dials for each concurrent caller.

// errLateConnected tells Lease to look for an idle connection again.
var errLateConnected = errors.New("a late dial has connected")

// detachedDial is a dial that can outlive its Lease.
type detachedDial struct {
	cancel context.CancelFunc
	result chan dialResult // unbuffered, so that a connection has exactly one owner
	left   chan struct{}   // closed when the Lease no longer receives from result
	ended  bool            // guarded by the pool's lock
}

type dialResult struct {
	conn *Conn
	err  error
}

// dialUntil is like dial, but waits only until the time end.
func (p *Pool) dialUntil(ctx context.Context, end time.Time) (*Conn, error) {
	own, older := p.startDetached(ctx)
	if own == nil {
		return nil, ErrClosed
	}
	defer close(own.left)
	over := time.After(time.Until(end))
	for waiting := true; waiting; {
		select {
		case r := <-own.result:
			p.swapLateError(nil)
			if r.err != nil {
				p.keepLate(older)
			} else if older != nil {
				older.cancel()
			}
			return r.conn, r.err
		case <-p.lateConnected:
			if p.hasIdle() {
				own.cancel()
				p.keepLate(older)
				return nil, errLateConnected
			}
		case <-ctx.Done():
			if time.Now().Before(end) {
				own.cancel()
				p.keepLate(older)
				return nil, ctx.Err()
			}
			waiting = false // the caller has canceled because its wait is over
		case <-over:
			waiting = false
		}
	}
	if p.keepLate(older) {
		own.cancel()
	} else if p.keepLate(own) && p.opts.DialTimeout == forever {
		time.AfterFunc(dialctx.Fallback, own.cancel) // or it could occupy its slot for good
	}
	if err := p.swapLateError(nil); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	return nil, context.DeadlineExceeded
}

// swapLateError stores the error of the latest late dial, and returns the one before. A Lease whose
// own dial is late too reports it, since no dial would otherwise reveal a wrong password.
func (p *Pool) swapLateError(err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	err, p.mu.lateErr = p.mu.lateErr, err
	return err
}

// startDetached starts a dial in the slot that the caller has reserved, and claims the oldest late
// dial if there is one. own is nil if the pool is closed.
func (p *Pool) startDetached(ctx context.Context) (own, older *detachedDial) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closedLocked() {
		p.releaseSlotLocked()
		return nil, nil
	}
	if len(p.mu.late) > 0 {
		older = p.mu.late[0]
		p.mu.late = slices.Delete(p.mu.late, 0, 1)
	}
	own = &detachedDial{result: make(chan dialResult), left: make(chan struct{})}
	ctx, own.cancel = context.WithCancel(dialctx.Detach(ctx))
	p.dials.Go(func() { p.runDetached(ctx, own) })
	return own, older
}

// runDetached dials, and gives the connection to the Lease of d or else to the pool.
func (p *Pool) runDetached(ctx context.Context, d *detachedDial) {
	defer d.cancel()
	c, err := p.dial(ctx)
	select {
	case d.result <- dialResult{c, err}:
	case <-d.left:
		switch canceled := ctx.Err() != nil; {
		case canceled && err == nil:
			p.Remove(c, nil)
		case canceled:
		case err != nil:
			p.swapLateError(err)
		case p.endLease(c):
			p.swapLateError(nil)
			p.addIdle(c) // unlike Put, this keeps the bytes that the handshake left in Unread
			select {
			case p.lateConnected <- struct{}{}:
			default:
			}
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	d.ended = true
	p.mu.late = slices.DeleteFunc(p.mu.late, func(other *detachedDial) bool { return other == d })
}

func (p *Pool) hasIdle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.mu.idle) > 0
}

// keepLate offers d to the next Lease. It returns false if d is nil or has ended.
func (p *Pool) keepLate(d *detachedDial) bool {
	if d == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !d.ended {
		p.mu.late = append(p.mu.late, d)
		p.mu.failed = true // the next dial must not trust a cached address
	}
	return !d.ended
}
