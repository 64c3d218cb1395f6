package vconn

import (
	"cmp"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/redis/internal/framing"
)

const (
	// readAhead is how many bytes of requests may wait before Write blocks.
	readAhead = 256 << 10
	// stalledReadAhead replaces it while the server does not answer, so that a proxy can read on to
	// its client's disconnect.
	stalledReadAhead = 16 << 20
	stallAfter       = 500 * time.Millisecond
)

// Conn is a virtual connection. Like a socket it has two buffers: Write queues requests, a
// goroutine runs them in order, and Read returns their replies. Its methods are safe for concurrent
// use.
type Conn struct {
	dialer  *Dialer
	addr    addr
	peer    Peer
	proxied bool // its client is behind a socket, and never sees the error of Read
	id      int64
	created time.Time

	counters *counters

	ctx      context.Context // ends when no more commands may be sent
	cancel   context.CancelCauseFunc
	inputEnd chan struct{} // closed when nothing more will be written
	done     chan struct{} // closed when the worker has ended

	reading, writing         sync.Mutex    // one Read and one Write at a time
	readable, writable, work chan struct{} // wake Read, Write and the worker
	readBy, writeBy          atomic.Int64  // deadlines in Unix nanoseconds; 0: none

	// partlyRan is set when a step has ended since the client last had all its replies. The unanswered
	// requests are then part of a pipeline that must not be retried as a whole.
	partlyRan atomic.Bool

	express express

	mu struct {
		sync.Mutex
		framer   framing.Framer
		in       framing.Queue // complete requests
		batch    []byte        // the chunk of in that the worker is running
		inErr    error         // why Write takes no more
		invalid  error         // the protocol error that follows the last request
		admitted bool          // the client is logged in, or its session was accepted before

		out    framing.Queue // replies
		head   []byte        // the chunk of out that Read is returning
		taken  int           // bytes of head that were read
		read   int           // bytes read in total
		outErr error         // follows the last reply

		waiting  waiting
		leftAt   time.Time // of CloseWrite or Close
		closed   bool
		identity identity

		idleTimer *time.Timer // nil without Dialer.IdleTimeout
		active    time.Time   // the last input, output or completed request

		timer *time.Timer // of the read deadline
		fires int64       // when, as readBy; 0: not set
	}
}

// addr is a net.Addr.
type addr struct{ network, text string }

func (a addr) Network() string { return a.network }
func (a addr) String() string  { return a.text }

func newConn(d *Dialer, s session, peer Peer) *Conn {
	c := &Conn{
		dialer: d, addr: s.addr, peer: peer, created: time.Now(), inputEnd: make(chan struct{}), done: make(chan struct{}),
		readable: make(chan struct{}, 1), writable: make(chan struct{}, 1), work: make(chan struct{}, 1),
	}
	if c.express.conn, c.counters = c, &d.counters; peer.Probe {
		c.counters = new(counters)
	}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.mu.framer.Limit, c.mu.admitted = d.maxRequest(), s.inherited
	c.mu.identity.session, c.mu.waiting.since = s, c.created
	return c
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Write implements net.Conn. Requests may be split anywhere. It blocks while many are waiting. A
// protocol error ends the connection, after an error reply as from a server.
func (c *Conn) Write(b []byte) (int, error) {
	c.writing.Lock()
	defer c.writing.Unlock()
	express, err := c.accept(b)
	switch {
	case err != nil:
		return 0, err
	case express:
		c.express.submit()
	default:
		signal(c.work)
	}
	return len(b), nil
}

// accept queues the requests in b, and reports whether they take the express path.
func (c *Conn) accept(b []byte) (express bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.awaitRoomLocked(); err != nil {
		return false, err
	}
	c.touchLocked()
	if c.mu.batch == nil && c.mu.in.Len()+c.unreadLocked()+len(c.mu.framer.Pending()) == 0 {
		c.partlyRan.Store(false)
	}
	before := c.mu.framer.Requests
	err = c.mu.framer.Feed(b, &c.mu.in)
	if c.counters.commands.Add(c.mu.framer.Requests - before); err != nil {
		c.mu.invalid = err
		c.endInputLocked(err)
		return false, err
	}
	idle := c.mu.batch == nil
	c.startBatchLocked()
	return idle && c.express.claimLocked(), nil
}

// startBatchLocked gives an idle worker the next requests. Later writes do not join them, so they
// do not share their fate.
func (c *Conn) startBatchLocked() {
	if c.mu.batch == nil && c.mu.in.Len() > 0 {
		if c.mu.in.Len() >= readAhead || !c.mu.admitted {
			signal(c.writable)
		}
		c.mu.batch, c.mu.waiting.since = c.mu.in.Pop(), time.Now()
	}
}

// awaitRoomLocked applies backpressure. It releases the lock while it waits.
func (c *Conn) awaitRoomLocked() error {
	for c.mu.inErr == nil {
		queued, by := c.mu.in.Len(), c.writeBy.Load()
		if !c.mu.admitted {
			queued += len(c.mu.framer.Pending())
		}
		switch {
		case by != 0 && (queued > 0 || c.mu.batch != nil) && time.Now().UnixNano() >= by:
			return c.lateLocked()
		case queued < readAhead:
			return nil
		case c.mu.identity.blocked && queued < c.mu.framer.Limit: // a disconnect must end the command
			return nil
		case c.mu.admitted && queued < stalledReadAhead && time.Since(c.mu.waiting.since) >= stallAfter:
			return nil
		}
		wait := stallAfter / 4
		if by != 0 {
			wait = min(wait, time.Until(moment(by)))
		}
		c.mu.Unlock()
		select {
		case <-c.writable:
		case <-time.After(wait):
		}
		c.mu.Lock()
	}
	return c.mu.inErr
}

// endInputLocked makes Write fail. The worker ends after the requests that are queued.
func (c *Conn) endInputLocked(err error) {
	if c.mu.inErr == nil {
		c.mu.inErr = err
		close(c.inputEnd)
		signal(c.writable)
		signal(c.work)
	}
}

// Read implements net.Conn. It returns buffered replies even after the deadline. If the deadline
// passes while a command that is not idempotent is unanswered, the error is no timeout but matches
// fdengine.ErrMaybeExecuted. If that command is still waiting for the server to return, it is
// withdrawn and the connection ends, with an error that matches fdengine.ErrNotSent.
func (c *Conn) Read(p []byte) (int, error) {
	c.reading.Lock()
	defer c.reading.Unlock()
	for len(p) > 0 {
		if n, err := c.take(p); n > 0 || err != nil {
			return n, err
		}
		<-c.readable
	}
	return 0, nil
}

// take copies buffered replies to p. If there are none and no error, it arms the deadline.
func (c *Conn) take(p []byte) (n int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for n < len(p) && c.unreadLocked() > 0 {
		m := copy(p[n:], c.peekLocked())
		c.consumeLocked(m)
		n += m
	}
	if n > 0 {
		return n, nil
	}
	return 0, c.nothingToReadLocked()
}

// WriteTo implements io.WriterTo. It writes replies to w as they arrive, until Read would fail or w
// does, and needs no buffer while it waits.
func (c *Conn) WriteTo(w io.Writer) (total int64, err error) {
	c.reading.Lock()
	defer c.reading.Unlock()
	for n := 0; ; total += int64(n) {
		var next []byte
		c.mu.Lock()
		if c.consumeLocked(n); err == nil {
			if next = c.peekLocked(); next == nil {
				if err = c.nothingToReadLocked(); err == io.EOF {
					c.mu.Unlock()
					return total, nil
				}
			}
		}
		c.mu.Unlock()
		switch n = 0; {
		case err != nil:
			return total, err
		case next == nil:
			<-c.readable
		default:
			n, err = w.Write(next[:min(len(next), 4*mostKept)]) // in pieces, which show progress
		}
	}
}

// peekLocked returns the next unread bytes; nil if there are none. They stay valid until consumeLocked.
func (c *Conn) peekLocked() []byte {
	if c.mu.head == nil {
		c.mu.head = c.mu.out.Pop()
	}
	return c.mu.head[c.mu.taken:]
}

// consumeLocked removes the first n bytes of those that peekLocked has returned.
func (c *Conn) consumeLocked(n int) {
	if n == 0 || c.mu.head == nil { // the output may have been discarded meanwhile
		return
	}
	behind := c.behindLocked()
	if c.mu.read, c.mu.taken = c.mu.read+n, c.mu.taken+n; c.mu.taken == len(c.mu.head) {
		c.mu.out.Recycle(c.mu.head)
		c.mu.head, c.mu.taken = nil, 0
	}
	if c.touchLocked(); behind && !c.behindLocked() {
		signal(c.work)
	}
}

// nothingToReadLocked returns the error of a Read that finds no reply, or nil if it should wait.
func (c *Conn) nothingToReadLocked() error {
	by := c.readBy.Load()
	late := by != 0 && time.Now().UnixNano() >= by
	switch unsent, withdrawn := c.mu.outErr.(unsentTimeout); {
	case withdrawn && !late: // a client that polls must see that the connection has ended
		return unsent.unsentError
	case c.mu.outErr != nil:
		return c.mu.outErr
	case late:
		return c.lateLocked()
	}
	c.armLocked()
	return nil
}

func (c *Conn) unreadLocked() int { return c.mu.out.Len() + len(c.mu.head) - c.mu.taken }

// behindLocked reports whether the client has so much to read that the worker should wait.
func (c *Conn) behindLocked() bool {
	return c.unreadLocked() > cmp.Or(max(c.dialer.MaxUnread, 0), 1<<30)/64
}

// deliverLocked queues replies for Read. It takes ownership of more than mostKept bytes.
func (c *Conn) deliverLocked(replies []byte) {
	switch most := c.dialer.MaxUnread; {
	case len(replies) == 0 || c.mu.outErr != nil:
		return
	case most > 0 && c.unreadLocked() > most:
		c.discardOutputLocked(ErrUnread)
		c.abort(ErrUnread)
	case len(replies) > mostKept:
		c.mu.out.Adopt(replies)
	default:
		c.mu.out.Append(replies)
	}
	signal(c.readable)
}

// discardOutputLocked makes Read and Write fail at once.
func (c *Conn) discardOutputLocked(err error) {
	c.endInputLocked(err)
	c.mu.out, c.mu.head, c.mu.taken, c.mu.inErr, c.mu.outErr = framing.Queue{}, nil, 0, err, err
	signal(c.readable)
}

// finish ends the connection. Read returns err after the buffered replies.
func (c *Conn) finish(err error) {
	c.cancel(err)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.endInputLocked(err)
	c.mu.in, c.mu.batch, c.mu.framer = framing.Queue{}, nil, framing.Framer{}
	if c.mu.outErr == nil {
		c.mu.outErr = err
	}
	if c.mu.timer != nil {
		c.mu.timer.Stop()
	}
	signal(c.readable)
	close(c.done)
}

// LocalAddr implements net.Conn. A virtual connection has no address of its own.
func (c *Conn) LocalAddr() net.Addr { return addr{"virtual", "virtual"} }

// RemoteAddr implements net.Conn: the address that was dialed.
func (c *Conn) RemoteAddr() net.Addr { return c.addr }
