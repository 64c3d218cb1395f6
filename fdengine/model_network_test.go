package fdengine_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// recordingConn is the client end of a connection. It records every byte that Write accepted, so
// the model knows exactly which bytes were sent, even if the server never received them.
type recordingConn struct {
	*memnet.Conn
	exact      bool // a failed Write reports how many bytes it accepted
	conn       *pool.Conn
	leaseCount int  // number of times the connection was leased; guarded by world.mu
	poisoned   bool // the engine must not return the connection with Put; guarded by world.mu
	mayEnd     bool // a reply or a crash may have made the engine close it; guarded by world.mu
	notAtomic  bool
	held       atomic.Pointer[tenure] // the current lease, or nil
	w          *world

	mu         sync.Mutex
	at         time.Duration // when a byte was last written or read
	out        []byte
	inDoubt    []byte // the whole argument of a failed Write, unless exact is set
	in         int    // bytes read
	reads      int    // calls of Read that returned bytes after the handshake
	replies    []byte // those bytes
	outAtReply int    // len(out) at the first read after the handshake; 0 = no such read yet

	readCalls, writeCalls []transfer
	blocked               bool          // a Write took time
	stuckFor              time.Duration // how long a failed Write lasted without progress that counts
	failed                bool          // the network or the server ended the connection
	closed                bool          // the client did
	closedAt              time.Duration
}

const handshakeReply = len("+PONG\r\n")

func (c *recordingConn) Write(b []byte) (int, error) {
	began := c.w.now()
	n, err := c.Conn.Write(b)
	crash := noCrash
	if c.held.Load() != nil {
		crash = c.w.drawCrash("Write")
	}
	defer c.w.crash(crash, "Write")

	c.mu.Lock()
	defer c.mu.Unlock()
	c.out = append(c.out, b[:n]...)
	c.at = c.w.now()
	c.writeCalls = append(c.writeCalls, transfer{began, c.at, len(c.out)})
	c.blocked = c.blocked || c.at > began
	c.noteErrorLocked(err)
	if err != nil && (n == 0 || !c.exact || len(b) <= len(emptyLine)) {
		c.stuckFor = c.at - began
	}

	if crash != noCrash {
		c.failed = true
		c.exact = false
	}
	if (err != nil || crash != noCrash) && !c.exact {
		c.inDoubt = bytes.Clone(b)
		n = 0 // simulate a connection that cannot report partial writes
	}
	return n, err
}

func (c *recordingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && c.held.Load() != nil {
		c.w.maybeCrashConn("Read")
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.noteErrorLocked(err)
	if n > 0 {
		c.at, c.replies = c.w.now(), append(c.replies, b[:n]...)
		c.readCalls = append(c.readCalls, transfer{c.at, c.at, len(c.replies)})
	}
	c.in += n
	if n > 0 && c.in > handshakeReply {
		c.reads++
		c.outAtReply = cmp.Or(c.outAtReply, len(c.out))
	}
	return n, err
}

// noteErrorLocked records whether err, the result of a Read or Write, is a fault of the other side.
func (c *recordingConn) noteErrorLocked(err error) {
	if err != nil && !c.closed && !errors.Is(err, os.ErrDeadlineExceeded) {
		c.failed = true
	}
}

func (c *recordingConn) Close() error {
	c.mu.Lock()
	if !c.closed {
		c.closed = true
		c.closedAt = c.w.now()
	}
	c.mu.Unlock()
	return c.Conn.Close()
}

// silent returns the time since c last read or wrote.
func (c *recordingConn) silent() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.w.now() - c.at
}

// sent is one fully written command: a request with a token, and any leading request.
type sent struct {
	token   string
	leading string // the leading request: "ASKING", the token of an ECHO, or "" for none
	end     int    // offset in the connection's output just after the command's last byte
}

// log parses the bytes written to c into commands. truncated reports whether a partly written
// command follows them.
func (c *recordingConn) log() (log []sent, truncated bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return parseSent(c.out)
}

// failedAlone reports whether a Write of only this command failed on c, without a count of the bytes
// that it accepted. The engine must then assume that the command was sent.
func (c *recordingConn) failedAlone(token string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	log, truncated, _ := parseSent(c.inDoubt)
	return len(log) == 1 && log[0].token == token && !truncated
}

func parseSent(out []byte) (log []sent, truncated bool, err error) {
	at, leading := 0, ""
	for at < len(out) {
		wakeUp := bytes.HasPrefix(out[at:], []byte(emptyLine)) || string(out[at:]) == emptyLine[:1]
		if wakeUp && leading == "" {
			at += len(emptyLine)
			continue
		}
		args, n, err := scripted.ParseRequest(out[at:])
		if n == 0 {
			return log, true, err
		}
		at += n
		switch {
		case args[0] == "ASKING":
			leading = "ASKING"
		case len(args) > 1 && args[1][0] == 'p':
			leading = args[1]
		case len(args) > 1:
			log = append(log, sent{args[1], leading, at})
			leading = ""
		}
	}
	return log, leading != "", nil
}

func (w *world) onDial(n int, c, s *memnet.Conn) error {
	if w.faultsOff.Load() || n > len(w.p.dials) {
		return nil
	}
	d := w.p.dials[n-1]
	if d.arm != nil {
		d.arm(c, s)
	}
	return d.err
}

func (w *world) dial(ctx context.Context) (net.Conn, error) {
	if w.p.fenced {
		w.server.CloseConns() // a dial means that the engine has abandoned its older connections
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if w.p.dialTime > 0 && waitFor(ctx.Done(), w.p.dialTime) && ctx.Err() == context.DeadlineExceeded {
		w.violation("P11: a dial of %v was cut short", w.p.dialTime)
	}
	nc, err := w.net.Dial(ctx, "mem", "server")
	if err != nil {
		return nil, err
	}
	c := &recordingConn{Conn: nc.(*memnet.Conn), w: w, at: w.now()}
	if w.p.inexact {
		c.SetExactWrite(false)
	}
	c.exact = c.ExactWrite()
	w.mu.Lock()
	defer w.mu.Unlock()
	c.notAtomic = w.p.notAtomic>>(len(w.conns)%64)&1 == 1
	w.conns = append(w.conns, c)
	if w.p.hasSockets() {
		return recordingSocket{recordingConn: c}, nil
	}
	return c, nil
}

var (
	errLease   = errors.New("no lease today")
	errHandoff = errors.New("handed off")
)

// Lease implements pool.Leaser. It injects the program's lease faults and records which connection
// the engine holds.
func (w *world) Lease(ctx context.Context) (c *pool.Conn, err error) {
	w.mu.Lock()
	w.leases++
	fault, began := w.p.leases[w.leases], w.now()
	w.mu.Unlock()
	defer func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.leasing = append(w.leasing, [2]time.Duration{began, w.now()})
		if c == nil {
			w.failed = append(w.failed, w.now())
		}
	}()
	switch {
	case fault == "" || w.faultsOff.Load():
	case fault == "fails":
		return nil, errLease
	case fault == "panics":
		w.crash(byPanic, "Lease")
	case fault == "exits":
		w.crash(byGoexit, "Lease")
	case fault == "fails for good":
		return nil, pool.Permanent(errLease)
	default:
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if c, err = w.leaser.Lease(ctx); err != nil {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.leased = c.Conn.(recorded).recording()
	w.leased.leaseCount++
	w.leased.conn = c
	if w.p.opt.MaxHold > 0 && w.leases%2 == 0 { // as a pool with MaxAge does; it strikes while calls are in flight
		c.ExpireBy(time.Now().Add(time.Duration(w.leases) * 30 * time.Millisecond))
	}
	if w.leased.notAtomic {
		c.NotAtomic = errNotAtomic
	}

	l := &tenure{conn: w.leased, leased: c, began: w.now(), stale: !c.Expires().IsZero() && time.Until(c.Expires()) <= 0}
	w.tenures = append(w.tenures, l)
	w.leased.held.Store(l)
	return c, nil
}

// endTenureLocked records the end of the lease of c. It returns nil if that has ended already.
func (w *world) endTenureLocked(c *pool.Conn) *tenure {
	w.leased = nil
	l := c.Conn.(recorded).recording().held.Swap(nil)
	if l == nil {
		return nil
	}

	l.ended = w.now()
	l.handoff = c.ShouldHandoff()
	l.broken = c.Broken()
	if !c.Expires().IsZero() {
		l.expires = c.Expires().Sub(w.start)
	}
	return l
}

func (w *world) Put(c *pool.Conn) {
	w.mu.Lock()
	w.puts++
	fail := w.p.putFail[w.puts] && !w.faultsOff.Load()
	nc := c.Conn.(recorded).recording()
	if nc.poisoned {
		w.bad = append(w.bad, "P7: a poisoned connection was Put")
	}
	_, harmless := nc.wakeUps()
	if n := nc.Out().Buffered(); n > harmless*len(emptyLine) && !w.p.surplus {
		w.bad = append(w.bad, fmt.Sprintf("P7: a connection was Put with %d bytes that the server has not read", n))
	}
	w.endTenureLocked(c).put = true
	w.mu.Unlock()
	switch {
	case fail:
		w.crash(byPanic, "Put")
	case w.p.pooled:
		w.leaser.Put(c)
	case c.ShouldHandoff():
		w.leaser.Remove(c, errHandoff) // simulate a handoff to another owner
	case !c.Expires().IsZero() && time.Until(c.Expires()) <= 0:
		w.leaser.Remove(c, nil) // as a pool does
	default:
		w.leaser.Put(c)
	}
}

func (w *world) Remove(c *pool.Conn, why error) {
	w.mu.Lock()
	if l := w.endTenureLocked(c); l != nil {
		l.why = why
	}
	w.mu.Unlock()

	w.leaser.Remove(c, why)
	w.maybeCrash("Remove")
}

// poison records that the engine must not return the currently leased connection with Put.
func (w *world) poison() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.leased != nil && w.second == nil {
		w.leased.poisoned = true
	}
	w.excuseLocked()
}

// excuseLocked records that the engine has a cause to close its connection. With two engines it
// is unknown which one that is.
func (w *world) excuseLocked() {
	for _, c := range w.conns {
		c.mayEnd = c.mayEnd || c.held.Load() != nil
	}
}

func (w *world) markHandoff() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.leased != nil {
		w.leased.conn.MarkHandoff()
	}
}

func (w *world) push() {
	w.mu.Lock()
	lent := w.leased != nil && w.second == nil // a handshake would mistake a push for its reply
	w.mu.Unlock()
	if n := w.server.Conns(); n > 0 && lent {
		w.server.Conn(n - 1).Push(scripted.PushFrame("a", "b"))
	}
}
