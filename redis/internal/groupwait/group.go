// Package groupwait lets the writes on one connection share their WAIT commands. It does no I/O:
// the caller sends the writes, and reports the replies in the order of their arrival.
//
// A WAIT covers every earlier write of its connection, and blocks all later commands. Writes
// therefore go in rounds, each followed by one WAIT. A write that would sit behind a blocked WAIT
// is held back in the client, where it is certainly unsent.
//
// The rounds only schedule the WAITs. A successful WAIT confirms exactly the writes whose replies
// preceded its own reply on the same connection, whatever their round.
package groupwait

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"
)

// A round is a group of writes followed by one WAIT. Several rounds are in flight at once only
// while WAITs return quickly. Their WAITs then get a short timeout, so that they are answered soon
// if a replica fails.
const (
	// negligible is the limit below which a round trip or a WAIT is mostly CPU time, not waiting.
	negligible = time.Millisecond
	// localDepth is the number of outstanding WAITs that keeps client, primary and replica all
	// busy. maxDepth is the most that may be outstanding on a slow link.
	localDepth, maxDepth = 2, 16

	quickWait = 100 * time.Millisecond // timeout of an overlapping WAIT, on top of the round trip
	// serverTick is how late an idle server may notice that a WAIT has timed out.
	serverTick = 100 * time.Millisecond
)

// ErrDisconnected is the result of a write whose connection closed before a WAIT covered it.
var ErrDisconnected = errors.New("the connection ended before the confirmation")

// Group schedules the WAITs of one connection and its successors. It is safe for concurrent use.
type Group struct {
	send func(timeout time.Duration)

	mu struct {
		sync.Mutex
		members int           // writers that have joined the next WAIT and not yet called Turn.End
		wanted  time.Duration // timeout for the next WAIT; 0 until a write is queued for it
		held    int           // number of callers that are blocked in Join
		opened  chan struct{} // closed to wake the callers that are blocked in Join

		waits   int           // WAITs that were sent and have not ended
		timeout time.Duration // timeout of the last WAIT sent
		written []*Write      // writes answered on this connection since the last WAIT's reply

		depth     int           // how many WAITs may be outstanding
		serial    bool          // depth stays 1 on this connection
		link      time.Duration // the shortest round trip of a write on this connection; 0: unknown
		changedAt time.Time     // when the connection last closed or opened
		repliedAt time.Time     // when the last write was answered
		shortfall error         // why the last WAIT did not confirm its writes; nil if it did
	}
}

// NewGroup returns a Group that calls send for each WAIT. send must queue the WAIT behind all
// writes so far, and ensure that [Group.Ended] is called once for it.
func NewGroup(send func(timeout time.Duration)) *Group {
	g := &Group{send: send}
	g.mu.depth = 1
	return g
}

// Turn is the right to queue one write. It belongs to one goroutine.
type Turn struct {
	// Delay is the longest time by which earlier WAITs and the network may delay the write's reply.
	Delay time.Duration
	group *Group // nil after End
}

// Join waits for a Turn, which the caller must end promptly. At the deadline it returns the error
// of the last WAIT if that failed, and otherwise context.DeadlineExceeded.
func (g *Group) Join(ctx context.Context, deadline time.Time) (Turn, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.waits < g.mu.depth {
		g.mu.members++
	} else if err := g.holdLocked(ctx, deadline); err != nil {
		return Turn{}, err
	}
	return Turn{group: g, Delay: time.Duration(g.mu.waits+1) * (quickWait + g.mu.link + serverTick)}, nil
}

// holdLocked waits until the caller may join the next group of writes that share a WAIT. It
// releases the lock while it waits.
func (g *Group) holdLocked(ctx context.Context, deadline time.Time) error {
	g.mu.held++
	if g.mu.opened == nil {
		g.mu.opened = make(chan struct{})
	}
	opened, expiry := g.mu.opened, time.NewTimer(time.Until(deadline))
	defer expiry.Stop()
	g.mu.Unlock()
	select {
	case <-opened:
	case <-expiry.C:
	case <-ctx.Done():
	}
	g.mu.Lock()
	if g.mu.opened != opened {
		return nil
	}
	g.mu.held--
	return cmp.Or(ctx.Err(), g.mu.shortfall, context.DeadlineExceeded)
}

// End ends the turn; further calls do nothing. wait is the WAIT timeout that the turn's write
// needs, or 0 if no write was queued.
func (t *Turn) End(wait time.Duration) {
	if g := t.group; g != nil {
		t.group = nil
		g.advance(func() { g.mu.members, g.mu.wanted = g.mu.members-1, max(g.mu.wanted, wait) })
	}
}

// advance calls the change function under the lock. It then wakes the callers that are blocked in
// Join or sends a WAIT, if either is due.
func (g *Group) advance(change func()) {
	g.mu.Lock()
	change()
	if g.mu.waits < g.mu.depth && g.mu.held > 0 {
		close(g.mu.opened)
		g.mu.members = g.mu.members + g.mu.held
		g.mu.held = 0
		g.mu.opened = nil
	}
	timeout := g.dueLocked()
	if timeout > 0 {
		g.mu.waits = g.mu.waits + 1
		g.mu.wanted = 0
		g.mu.timeout = timeout
	}
	g.mu.Unlock()
	if timeout > 0 {
		g.send(timeout)
	}
}

// dueLocked returns the timeout of the WAIT to send now, or 0 if none is due.
func (g *Group) dueLocked() time.Duration {
	if g.mu.members > 0 {
		return 0
	}
	timeout := g.mu.wanted
	if g.mu.waits == 0 { // also cover replayed or redirected writes, which no WAIT follows yet
		for _, w := range g.mu.written {
			timeout = max(timeout, w.wait)
		}
	}
	if g.mu.depth > 1 {
		return min(timeout, quickWait+g.mu.link)
	}
	return timeout
}

// Write is an answered write that needs a confirmation.
type Write struct {
	group  *Group
	wait   time.Duration
	result chan error // capacity 1
}

// Written records the reply to a write that was queued at time sent. wait is the WAIT timeout that
// the write needs, and must be positive. Call it on the goroutine that reads the replies.
func (g *Group) Written(sent time.Time, wait time.Duration) *Write {
	w, now := &Write{g, wait, make(chan error, 1)}, time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.written, g.mu.repliedAt = append(g.mu.written, w), now
	// Measure the round trip, unless the write predates this connection and so includes a
	// reconnect.
	if took := now.Sub(sent); !sent.Before(g.mu.changedAt) {
		g.mu.link = min(took, cmp.Or(g.mu.link, took))
	}
	return w
}

// Await returns the result of the WAIT that covers w. If ctx is done or the deadline passes first,
// it returns the same errors as [Group.Join].
func (w *Write) Await(ctx context.Context, deadline time.Time) error {
	g := w.group
	g.advance(func() {})
	expiry := time.NewTimer(time.Until(deadline))
	defer expiry.Stop()
	select {
	case err := <-w.result:
		return err
	case <-expiry.C:
	case <-ctx.Done():
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(w.result) > 0 {
		return <-w.result
	}
	return cmp.Or(ctx.Err(), g.mu.shortfall, context.DeadlineExceeded)
}

// Answered records the reply to a WAIT. shortfall is nil if it confirms the writes. Call it on the
// goroutine that reads the replies.
func (g *Group) Answered(shortfall error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.shortfall = shortfall
	switch {
	case shortfall != nil, g.mu.link == 0, g.mu.serial:
		g.mu.depth = 1
	// Recompute how many WAITs may overlap, unless another WAIT with a long timeout is outstanding.
	case len(g.mu.written) > 0 && (g.mu.depth > 1 || g.mu.waits == 1):
		g.mu.depth = depthFor(g.mu.link, time.Since(g.mu.repliedAt))
	}
	g.settleLocked(shortfall)
}

// depthFor returns how many WAITs may be outstanding without queueing on the server. link is the
// round-trip time, and blocked is how long the last WAIT blocked the connection.
func depthFor(link, blocked time.Duration) int {
	depth := 1
	if blocked < negligible {
		depth = localDepth
	}
	if link < negligible {
		return depth
	}
	return max(depth, int(min(link/max(blocked, 1), maxDepth)))
}

// Ended records that a WAIT has completed or failed. If the WAIT got a reply, call [Group.Answered]
// first.
func (g *Group) Ended(answered bool) {
	g.advance(func() {
		g.mu.waits--
		if !answered {
			g.settleLocked(ErrDisconnected)
		}
	})
}

// Reset records that the connection has closed or a new one has opened. Unconfirmed writes fail
// with ErrDisconnected.
func (g *Group) Reset() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.depth = 1
	g.mu.serial = false
	g.mu.link = 0
	g.mu.changedAt = time.Now()
	g.mu.shortfall = nil
	g.settleLocked(ErrDisconnected)
}

// Serialize holds back all writes while a WAIT is outstanding. Call it after Reset; it lasts until the next.
func (g *Group) Serialize() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.serial = true
}

func (g *Group) settleLocked(result error) {
	for _, w := range g.mu.written {
		w.result <- result
	}
	clear(g.mu.written)
	g.mu.written = g.mu.written[:0]
}

// Timeout returns how long the last WAIT may block the connection.
func (g *Group) Timeout() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.timeout
}
