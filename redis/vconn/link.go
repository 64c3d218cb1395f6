package vconn

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
)

// link is a dedicated connection: a real one that a virtual connection has borrowed. It returns to
// the pool only if the server's replies prove that it has no state.
type link struct {
	// Constant.
	backend *backend
	master  *redis.Client
	lent    *redis.Conn
	conn    net.Conn
	server  redis.Session
	frames  chan []byte // closed when the connection is lost
	stop    func() bool // stops closing the connection with the virtual one

	// Other clients set these too, when they use the link's id.
	dirty  atomic.Bool // it must not be reused
	pinned atomic.Bool // it has state that lasts until RESET

	// Owned by the worker.
	named         bool // it has the client's name
	skip          int  // replies to our own commands that come first
	watching      bool
	monitoring    bool
	redirect      int64 // the virtual id given to CLIENT TRACKING
	subscriptions [subscriptionKinds]int
}

// forLink marks the context of a link's dial.
type forLink struct{}

// awaitServer lets the shared connection wait out an outage and restore the scripts.
func awaitServer(ctx context.Context, master *redis.Client) error {
	if master.Engine().Stats().State != running {
		if err := master.Do(ctx, single("PING")); err != nil {
			return notSent(err)
		}
	}
	return nil
}

// borrow gets a link to a master for the client's commands.
func (w *worker) borrow(master *redis.Client) (*link, error) {
	l, err := w.borrowFrom(w.ctx, w.backend, master)
	if err == nil {
		w.noteServer(l)
	}
	if err == nil && w.labels.name != "" && l.server.ID != 0 {
		l.named = true
		l.prepend("CLIENT", "SETNAME", w.labels.name) // for CLIENT LIST at the server and at other proxies
	}
	return l, err
}

// borrowFrom gets a link to a master of b. It is closed when ctx ends.
func (w *worker) borrowFrom(ctx context.Context, b *backend, master *redis.Client) (*link, error) {
	w.waitFor(false, master)
	if err := awaitServer(ctx, master); err != nil {
		return nil, err
	}
	w.waitFor(true, master)
	lent, err := master.Lend(context.WithValue(ctx, forLink{}, true))
	if w.waitFor(false, master); err != nil {
		return nil, err
	}
	conn, received := lent.NetConn()
	l := &link{
		backend: w.dialer.acquire(b.session), master: master, lent: lent, conn: conn, server: serverSession(conn),
		frames: make(chan []byte, 8), stop: context.AfterFunc(ctx, func() { _ = conn.Close() }),
	}
	_ = conn.SetDeadline(time.Time{})
	go l.read(received)
	return l, nil
}

// prepend sends a command whose reply is dropped. A failure shows in the next read.
func (l *link) prepend(words ...string) {
	l.skip++
	_, _ = l.conn.Write(appendRequest(nil, words...))
}

// read passes frames to the worker until the connection fails or release interrupts it.
func (l *link) read(buf []byte) {
	defer close(l.frames)
	const small = 4 << 10
	scanner := resp.NewScanner(anyReply)
	for size := cap(buf); ; { // of the array behind buf
		n, need, _, err := scanner.Next(buf)
		if n > 0 {
			l.frames <- buf[:n:n]
			buf = buf[n:]
			continue
		}
		if err == nil {
			switch {
			case len(buf) == cap(buf):
				buf = slices.Grow(buf, max(small, len(buf), min(need, 8*len(buf))-len(buf)))
				size = cap(buf)
			case len(buf) == 0 && size > small: // a subscriber may wait here for days
				buf, size = make([]byte, 0, small), small
			}
			n, err = l.conn.Read(buf[len(buf):cap(buf)])
			buf = buf[:len(buf)+n]
		}
		if n == 0 && err != nil {
			if len(buf) > 0 || !isTimeout(err) {
				l.dirty.Store(true)
			}
			return
		}
	}
}

// incoming returns the frames of l, which may be nil.
func (l *link) incoming() <-chan []byte {
	if l == nil {
		return nil
	}
	return l.frames
}

func (l *link) hasState() bool { return l.watching || l.subscribed() || l.pinned.Load() }

// settle holds a link that has state after a step, and releases any other.
func (w *worker) settle(l *link) {
	switch {
	case l == nil:
	case l.hasState() && (w.held == nil || w.held == l):
		w.held = l
	default:
		w.release(l)
	}
}

// release returns a link to the pool, or closes it.
func (w *worker) release(l *link) {
	if w.held == l {
		w.held = nil
	}
	if w.watch != nil && w.watch.link == l {
		w.watch = nil
	}
	w.mu.Lock()
	w.publishLocked() // no other client finds l from now on
	w.mu.Unlock()
	reusable := l.stop() && !l.hasState() && !l.dirty.Load() && l.skip == 0 && l.restoreName() &&
		l.conn.SetReadDeadline(time.Unix(1, 0)) == nil
	if !reusable {
		l.lent.Close()
	}
	for range l.frames {
		reusable = false
	}
	if reusable && !l.dirty.Load() && l.conn.SetReadDeadline(time.Time{}) == nil {
		l.lent.Reuse()
	}
	l.lent.Close()
	l.backend.release()
}

// restoreName removes the client's name from the link. A reply is waiting, so it gives up quickly.
func (l *link) restoreName() bool {
	if !l.named {
		return true
	}
	_, _ = l.conn.Write(appendRequest(nil, "CLIENT", "SETNAME", l.backend.dialer.Options.ClientName))
	select {
	case reply := <-l.frames:
		return string(reply) == replyOK
	case <-time.After(100 * time.Millisecond):
		return false
	}
}

func (w *worker) dropLinks() {
	if w.held != nil {
		w.release(w.held)
	}
	if w.watch != nil {
		w.release(w.watch.link)
	}
}
