package scripted

import (
	"bytes"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"
)

// flushAt is the number of buffered reply bytes that forces a flush even if more requests are
// queued.
const flushAt = 32 << 10

// ServerConn is the server side of one connection. One goroutine reads and logs requests, and
// another handles them and writes replies. If the client closes, requests already read are still
// executed, as on a real server. If the test closes the ServerConn, they are discarded.
type ServerConn struct {
	s     *Server
	nc    net.Conn
	index int
	done  chan struct{} // closed when the server closes the connection

	// Guarded by s.mu.
	st struct {
		queue    []work
		log      []Request
		readDone bool
		ended    bool
		busy     bool // the handler goroutine is handling a request or writing
		pinged   bool // a PING has arrived, which marks the end of the handshake
		stalled  bool
		unansw   int
	}
	changed *sync.Cond // uses s.mu; signals changes to st and to the server's fault settings

	// Owned by the handler goroutine.
	out      []byte
	answered int      // number of requests whose replies are in out
	muted    bool     // replies are discarded
	results  [][]byte // replies queued for EXEC; nil outside a transaction
}

// work is an item in the handler's queue: a request, raw bytes to write, or an instruction to
// close.
type work struct {
	req   Request
	raw   []byte
	close bool
}

func newConn(s *Server, nc net.Conn, index int) *ServerConn {
	c := &ServerConn{s: s, nc: nc, index: index, done: make(chan struct{})}
	c.changed = sync.NewCond(&s.mu.Mutex)
	return c
}

// Index returns the connection's position in accept order, starting at 0.
func (c *ServerConn) Index() int { return c.index }

// NetConn returns the underlying connection for fault injection. Do not read from or write to it.
func (c *ServerConn) NetConn() net.Conn { return c.nc }

// Server returns the server that accepted the connection.
func (c *ServerConn) Server() *Server { return c.s }

// Done is closed when the connection is closed. A blocking script should select on it.
func (c *ServerConn) Done() <-chan struct{} { return c.done }

// Push writes raw after the replies to all requests received so far, or at once if the connection
// is idle.
func (c *ServerConn) Push(raw []byte) {
	if len(raw) > 0 {
		c.enqueue(work{raw: raw})
	}
}

// Close closes the connection at once and discards its unexecuted requests.
func (c *ServerConn) Close() { c.end(false) }

// Reset is like Close, but sends a reset if the transport supports it.
func (c *ServerConn) Reset() { c.end(true) }

func (c *ServerConn) end(reset bool) {
	c.s.mu.Lock()
	was := c.st.ended
	c.st.ended = true
	c.st.queue = nil
	c.changed.Broadcast()
	c.s.changeLocked()
	c.s.mu.Unlock()
	if was {
		return
	}
	close(c.done)
	if reset {
		switch nc := c.nc.(type) {
		case interface{ Reset() error }:
			_ = nc.Reset()
		case interface{ SetLinger(int) error }:
			_ = nc.SetLinger(0)
		}
	}
	_ = c.nc.Close()
}

func (c *ServerConn) enqueue(w work) {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.enqueueLocked(w)
}

func (c *ServerConn) enqueueLocked(w work) {
	if c.st.ended {
		return
	}
	c.st.queue = append(c.st.queue, w)
	c.changed.Broadcast()
}

// read parses, logs and queues requests until the stream ends. It runs in its own goroutine.
func (c *ServerConn) read() {
	var held []byte
	buf := make([]byte, 64<<10)
	for c.mayRead(true) {
		n, err := c.nc.Read(buf)
		if n > 0 && !c.mayRead(false) {
			return
		}
		held = append(held, buf[:n]...)
		at := 0
		for {
			at += c.skipEmptyLines(held[at:])
			args, size, perr := ParseRequest(held[at:])
			if perr != nil {
				c.enqueue(work{raw: []byte("-ERR " + perr.Error() + "\r\n"), close: true})
				return
			}
			if size == 0 {
				break
			}
			at += size
			c.arrive(Request{Args: args, Size: size, At: clock()})
		}
		held = held[:copy(held, held[at:])]
		if err != nil {
			break
		}
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.st.readDone = true
	c.changed.Broadcast()
}

// skipEmptyLines returns how many leading bytes of buf to skip; see Options.OnEmptyLine.
func (c *ServerConn) skipEmptyLines(buf []byte) int {
	if c.s.o.OnEmptyLine == nil {
		return 0
	}
	n := len(buf) - len(bytes.TrimLeft(buf, "\r\n"))
	for range bytes.Count(buf[:n], []byte("\n")) {
		c.s.o.OnEmptyLine(c)
	}
	return n
}

// mayRead blocks while reads are frozen and, if bounded is set, while the ReadAhead limit is
// reached. It returns false if the connection is closed.
func (c *ServerConn) mayRead(bounded bool) bool {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	for !c.st.ended && (c.s.mu.freezeReads || bounded && c.readAheadFullLocked()) {
		c.changed.Wait()
	}
	return !c.st.ended
}

func (c *ServerConn) readAheadFullLocked() bool {
	switch bound := c.s.o.ReadAhead; {
	case bound > 0:
		return len(c.st.queue) >= bound
	case bound < 0:
		return len(c.st.queue) > 0 || c.st.busy
	}
	return false
}

func (c *ServerConn) arrive(r Request) {
	_, r.Handshake = c.s.o.Handshake[r.Verb()]
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.s.mu.arrivals++
	r.Seq = len(c.st.log)
	if verb := r.Verb(); verb == "PING" {
		c.st.pinged = true
	} else if !c.st.pinged && (verb == "MULTI" || verb == "EXEC") {
		r.Handshake = true // the client is probing for transaction support
	} else if !c.st.pinged && verb == "INFO" && r.Token() == "server" {
		r.Handshake = true // the client is asking for the run_id
	}
	c.st.log = append(c.st.log, r)
	if !r.Handshake {
		c.st.unansw++
		c.s.mu.maxUnansw = max(c.s.mu.maxUnansw, c.st.unansw)
	}
	c.enqueueLocked(work{req: r})
	c.s.changeLocked()
}

// serve handles queued work and writes replies until the connection closes. It runs in its own
// goroutine.
func (c *ServerConn) serve() {
	defer c.Close()
	for {
		w, flush, ok := c.next()
		switch {
		case !ok:
			return
		case flush:
			c.flush()
		case w.raw != nil || w.close:
			c.emit(w.raw)
			if w.close {
				c.flush()
				return
			}
		default:
			c.handle(w.req)
		}
	}
}

// next blocks until there is work to handle or output to flush. ok is false when the handler should
// exit.
func (c *ServerConn) next() (w work, flush, ok bool) {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	for {
		st, mayFlush := &c.st, (len(c.out) > 0 || c.answered > 0) && !c.s.mu.freezeReplies
		switch {
		case st.ended:
			return work{}, false, false
		case mayFlush && len(c.out) >= flushAt:
			return work{}, true, true
		case len(st.queue) > 0 && !c.s.mu.freezeExec && !st.stalled:
			w, st.queue = st.queue[0], st.queue[1:]
			st.busy = true
			return w, false, true
		case mayFlush:
			st.busy = true
			return work{}, true, true
		case st.readDone && (len(st.queue) == 0 && len(c.out) == 0 || st.stalled):
			return work{}, false, false
		}
		st.busy = false
		c.changed.Broadcast()
		c.changed.Wait()
	}
}

// flush writes the buffered replies, unless replies are frozen. If the client has disconnected, the
// replies are lost, but its requests are still executed.
func (c *ServerConn) flush() {
	c.s.mu.Lock()
	if c.s.mu.freezeReplies && !c.st.ended {
		c.s.mu.Unlock()
		return
	}
	// Update the count before writing, because the client may send its next request as soon as it
	// has a reply.
	c.st.unansw -= c.answered
	c.s.mu.Unlock()
	c.answered = 0
	if len(c.out) > 0 {
		if _, err := c.nc.Write(c.out); err != nil {
			c.muted = true
		}
	}
	c.out = c.out[:0]
	if cap(c.out) > 1<<20 {
		c.out = nil // keep a large buffer out of tests' heap measurements
	}
}

// pause sleeps for d. It returns false early if the connection closes.
func (c *ServerConn) pause(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-c.done:
		return false
	}
}

// clientReply returns the reply to CLIENT ID, CLIENT INFO or CLIENT KILL ID, and nil for other requests.
func (c *ServerConn) clientReply(r Request) []byte {
	if r.Verb() != "CLIENT" {
		return nil
	}
	n := 0
	switch sub := strings.ToUpper(r.Token()); {
	case sub == "ID":
		n = c.index + 1
	case sub == "INFO" && c.s.o.ClientAddrs:
		return AppendBulk(nil, "addr="+c.addr())
	case sub == "KILL" && (len(r.Args) == 4 || len(r.Args) == 6) && strings.EqualFold(r.Args[2], "ID"):
		id, _ := strconv.Atoi(r.Args[3])
		if victim := c.s.Conn(id - 1); victim != nil && victim != c && (len(r.Args) == 4 || r.Args[5] == victim.addr()) && victim.kill() {
			n = 1
		}
	default:
		return nil
	}
	return []byte(":" + strconv.Itoa(n) + "\r\n")
}

// addr is the client's address that CLIENT INFO reports. It is made up, and differs for each connection.
func (c *ServerConn) addr() string { return "client:" + strconv.Itoa(c.index%65535+1) }

// kill closes the connection and reports whether it was still open.
func (c *ServerConn) kill() bool {
	c.s.mu.Lock()
	was := c.st.ended
	c.s.mu.Unlock()
	c.Close()
	return !was
}
