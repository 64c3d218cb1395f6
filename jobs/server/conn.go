package server

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/internal/node"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

const (
	linger     = time.Second // how long an idle client stays connected after its connection's term has ended
	maxFrame   = 16 << 20    // a request over the protocol's limits but within this size gets an error, not a disconnect
	maxEntry   = 128 << 10   // bytes of requests that are batched into one log entry
	maxWaiting = 256         // most queued replies, and most queued pushes, per connection
)

// conn is a client connection. Its reader goroutine parses requests and passes them to the node.
// Its writer goroutine waits for the replies and writes them in request order.
type conn struct {
	net.Conn
	s       *Server
	replies chan reply
	pushes  chan []byte
	missed  atomic.Bool   // a push was dropped
	gone    chan struct{} // closed when the reader has exited

	order   order
	watches watches

	replyShare *membudget.Share // the writer's share of the memory budget for replies
	offer      *time.Timer      // see lease.offer; owned by the writer

	// The reader goroutine owns the following fields.
	authenticated bool   // the client has authenticated, or no secret is required
	run           []byte // concatenated write requests that will form the next log entry
	count         int    // number of requests in the run field
	batch         *node.Batch

	mu struct {
		sync.Mutex
		term   uint64 // leader term that the connection is bound to; 0 if none yet, the constant never if refused
		member *wire.Joined
	}
}

const never = ^uint64(0)

// reply is a queued response. Its append method waits until the response is ready and appends it to
// dst. The writer calls it in request order.
type reply interface{ append(dst []byte) []byte }

// readyReply is a reply that is already encoded.
type readyReply []byte

func (r readyReply) append(dst []byte) []byte { return append(dst, r...) }

func newConn(s *Server, c net.Conn) *conn {
	return &conn{
		Conn: c, s: s, batch: s.node.NewBatch(), authenticated: s.o.Secret == "", order: order{wake: make(chan struct{}, 1)},
		replies: make(chan reply, maxWaiting), pushes: make(chan []byte, maxWaiting), gone: make(chan struct{}),
		watches: watches{ids: map[string]struct{}{}, wake: make(chan struct{}, 1)}, replyShare: s.replies.NewShare(),
	}
}

// read reads and dispatches requests until the client disconnects, times out or sends a malformed
// frame. first is the connection's first byte, which the caller has consumed.
func (c *conn) read(first byte) {
	defer close(c.replies)
	defer close(c.gone)
	scanner := resp.NewScanner(resp.Limits{Bulk: maxFrame, Elements: 4096, Depth: 1, Line: 1024})
	in := inbox{buf: append(make([]byte, 0, 16<<10), first), share: c.s.frames.NewShare()}
	defer in.share.Release()
	for need := 0; ; {
		c.setReadDeadline()
		err := in.fill(c, need)
		start := 0
		for start < len(in.buf) {
			var size int
			var bad error
			size, need, _, bad = scanner.Next(in.buf[start:])
			if need > maxFrame+frameSlack {
				bad = wire.Refuse(wire.Invalid, "the request has more than %d bytes", maxFrame)
			}
			if bad != nil {
				c.flush()
				c.replies <- readyReply(wire.AppendError(nil, bad))
				return
			}
			if size == 0 {
				break
			}
			frame := in.buf[start : start+size]
			start += size
			c.dispatch(frame)
		}
		c.flush()
		if err != nil {
			return
		}
		in.advance(start, need)
	}
}

// setReadDeadline sets the read timeout to the linger constant if the connection's leader term has
// ended, or else to wire.MemberTimeout for a joined client. Other connections have no read timeout.
func (c *conn) setReadDeadline() {
	c.mu.Lock()
	defer c.mu.Unlock()
	var until time.Time
	switch {
	case c.mu.term != 0 && c.mu.term != c.s.node.Term():
		until = time.Now().Add(linger)
	case c.mu.member != nil:
		until = time.Now().Add(wire.MemberTimeout)
	}
	_ = c.SetReadDeadline(until)
}

// boundTerm returns the leader term that the connection is bound to. The first request binds it to
// the current term, and a HELLO, which passes true for again, rebinds it. A refused connection
// stays refused until the next HELLO, so that no request runs after an earlier one was refused.
func (c *conn) boundTerm(again bool) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.term == 0 || again {
		c.mu.term = c.s.node.Term()
	}
	if c.mu.term == 0 {
		c.mu.term = never
	}
	return c.mu.term
}

// refuse marks the connection as refused. Later requests fail even if the node resumes serving in
// the same term.
func (c *conn) refuse() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.term = never
}

// refuseIfRedirected marks the connection as refused if err redirects the client to another node.
func (c *conn) refuseIfRedirected(err error) {
	if r, ok := errors.AsType[*wire.Refusal](err); ok && r.Word.NotHere() {
		c.refuse()
	}
}

// write writes the replies in request order, and writes push messages between replies.
func (c *conn) write() {
	var out []byte
	to := c.replyShare.Writer(c.Conn, c.Conn, c.interrupt)
	for {
		out = out[:0]
		select {
		case r, more := <-c.replies:
			if !more {
				return
			}
			out = r.append(out)
		case <-c.watches.wake:
			out = c.appendWatched(out)
		case push := <-c.pushes:
			out = append(out, push...)
			if len(c.pushes) == 0 && c.missed.Swap(false) {
				out = wire.AppendEvent(out, &wire.Event{Kind: wire.Gap})
			}
		}
		_ = c.SetWriteDeadline(time.Now().Add(wire.MaxWait + time.Duration(len(out)/membudget.Block)*stallTimeout))
		c.replyShare.Set(len(out))
		_, err := to.Write(out)
		c.replyShare.Release()
		if err != nil {
			_ = c.Close() // makes the reader exit too
			c.refuse()
			for r := range c.replies {
				if d, ok := r.(deferred); ok {
					d.finish()
				}
			}
			return
		}
		if cap(out) > 2*membudget.Small {
			out = nil
		}
	}
}
