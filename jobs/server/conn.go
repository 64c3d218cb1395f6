package server

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/node"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

const (
	linger     = time.Second // for a client that is still here when the term of its connection is over
	maxFrame   = 16 << 20    // what is longer than wire allows, but not than this, is refused and not cut
	maxEntry   = 128 << 10   // requests that make one entry of the log
	maxWaiting = 256         // replies, and pushes, of one connection
)

// conn is one client. One goroutine reads and hands requests to the node; another one waits for the
// replies in their order and writes them.
type conn struct {
	net.Conn
	s       *Server
	replies chan reply
	pushes  chan []byte
	missed  atomic.Bool   // a push was dropped
	gone    chan struct{} // closed when nothing more is read

	order   order
	watches watches

	replyShare *membudget.Share // of the writer

	// of the reader
	known bool   // it has said the secret
	run   []byte // requests for the log, one after another, that came together
	count int    // of them
	batch *node.Batch

	mu struct {
		sync.Mutex
		term   uint64 // of the primary that it is served by; never = it was refused
		member *wire.Joined
	}
}

const never = ^uint64(0)

// reply appends the reply to dst when it is its turn; it waits for it.
type reply interface{ append(dst []byte) []byte }

// said is a reply that is there.
type said []byte

func (r said) append(dst []byte) []byte { return append(dst, r...) }

func newConn(s *Server, c net.Conn) *conn {
	return &conn{
		Conn: c, s: s, batch: s.node.NewBatch(), known: s.o.Secret == "", order: order{wake: make(chan struct{}, 1)},
		replies: make(chan reply, maxWaiting), pushes: make(chan []byte, maxWaiting), gone: make(chan struct{}),
		watches: watches{ids: map[string]struct{}{}, wake: make(chan struct{}, 1)}, replyShare: s.replies.NewShare(),
	}
}

// read reads requests until the client has left, or stays silent when it should not. The first byte
// has been read.
func (c *conn) read(first byte) {
	defer close(c.replies)
	defer close(c.gone)
	scanner := resp.NewScanner(resp.Limits{Bulk: maxFrame, Elements: 4096, Depth: 1, Line: 1024})
	in := inbox{buf: append(make([]byte, 0, 16<<10), first), share: c.s.frames.NewShare()}
	defer in.share.Release()
	for need := 0; ; {
		c.expect()
		err := in.fill(c, need)
		start := 0
		for start < len(in.buf) {
			var size int
			var bad error
			if size, need, _, bad = scanner.Next(in.buf[start:]); need > maxFrame+frameSlack {
				bad = wire.Refuse(wire.Invalid, "the request has more than %d bytes", maxFrame)
			}
			if bad != nil {
				c.flush()
				c.replies <- said(wire.AppendError(nil, bad))
				return
			}
			if size == 0 {
				break
			}
			frame := in.buf[start : start+size]
			start += size
			c.take(frame)
		}
		c.flush()
		if err != nil {
			return
		}
		in.advance(start, need)
	}
}

// expect sets how long the client may be silent.
func (c *conn) expect() {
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

// served returns the term that the connection belongs to: that of its HELLO, or of its first
// request. Who was refused once stays refused, so that no later request runs without the earlier
// one.
func (c *conn) served(again bool) uint64 {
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

// refuse makes the connection stay refused, even if the node resumes serving in the same term.
func (c *conn) refuse() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.term = never
}

// note calls refuse if err sends the client elsewhere.
func (c *conn) note(err error) {
	if r, ok := errors.AsType[*wire.Refusal](err); ok && r.Word.NotHere() {
		c.refuse()
	}
}

// write writes replies in order, and pushes between them.
func (c *conn) write() {
	var out []byte
	to := c.replyShare.Writer(c.Conn, c.interrupt)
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
		_ = c.SetWriteDeadline(time.Now().Add(wire.MaxWait))
		c.replyShare.Set(len(out))
		_, err := to.Write(out)
		if c.replyShare.Release(); err != nil {
			_ = c.Close() // the reader ends, too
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
