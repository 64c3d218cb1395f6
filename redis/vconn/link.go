package vconn

import (
	"context"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
	redisdial "github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/vconnhook"
)

// link is a dedicated connection: a real one that a virtual connection has borrowed. It returns to
// the pool only if the server's replies prove that it has no state.
type link struct {
	// The following group of fields never changes.
	backend *backend
	master  *redis.Client
	lent    *redis.Conn
	conn    net.Conn
	server  redis.Session
	frames  chan []byte // closed when the connection is lost
	stop    func() bool // unregisters the callback that closes conn when the virtual connection closes

	// Other clients' goroutines also set these two flags, when their CLIENT UNBLOCK or CLIENT
	// TRACKING names the client that holds this connection.
	dirty  atomic.Bool // the connection must not return to the pool
	pinned atomic.Bool // the connection has server-side state that lasts until RESET

	halfClosed atomic.Bool // the borrower has closed the sending side, so the server will close too
	lost       atomic.Bool // reading has ended unexpectedly; valid until the release interrupts it

	// Only the goroutine of the borrowing virtual connection uses the following fields.
	named         bool   // the client's name was set with CLIENT SETNAME
	restoring     bool   // the command that removes that name has been sent, so no request may follow
	prefix        []byte // internal commands to send ahead of the next request
	skip          int    // replies to internal commands, such as ASKING, still to be dropped
	watching      bool
	monitoring    bool
	redirect      int64 // the virtual connection id given to CLIENT TRACKING REDIRECT
	subscriptions [subscriptionKinds]int
	login         loginWatch
}

// forLink is the context key that marks a dial as being for a dedicated connection.
type forLink struct{}

// awaitServer waits until master's shared connection is up. The setup of that connection reloads
// the cached scripts.
func awaitServer(ctx context.Context, master *redis.Client) error {
	if master.Engine().Stats().State != running {
		if err := master.Do(ctx, single("PING")); err != nil {
			return notSent(err)
		}
	}
	return nil
}

// borrow gets a dedicated connection to master for the client's commands.
func (w *worker) borrow(master *redis.Client) (*link, error) {
	l, err := w.borrowFrom(w.ctx, w.backend, master)
	if err == nil {
		w.noteServer(l)
	}
	if err == nil && w.labels.name != "" && l.server.ID != 0 {
		l.named = true
		// Name the real connection, so that the client shows in CLIENT LIST on the server and
		// through other proxies.
		l.prepend("CLIENT", "SETNAME", w.labels.name)
	}
	return l, err
}

// borrowFrom gets a dedicated connection to master, one of b's servers. The connection is closed
// when ctx ends.
func (w *worker) borrowFrom(ctx context.Context, b *backend, master *redis.Client) (*link, error) {
	w.waitFor(false, master)
	if err := awaitServer(ctx, master); err != nil {
		return nil, err
	}
	w.waitFor(true, master)
	lent, err := master.Lend(context.WithValue(ctx, forLink{}, true))
	w.waitFor(false, master)
	if err != nil {
		return nil, err
	}
	conn, received := lent.NetConn()
	l := &link{
		backend: w.dialer.acquire(b.session), master: master, lent: lent, conn: conn, server: serverSession(conn),
		frames: make(chan []byte, 8), stop: context.AfterFunc(ctx, func() { _ = conn.Close() }),
	}
	l.login = newLoginWatch(l)
	_ = conn.SetDeadline(time.Time{})
	go l.read(ctx, received)
	return l, nil
}

// prepend queues an internal command ahead of the next request. Its reply is dropped.
func (l *link) prepend(words ...string) {
	l.skip++
	l.prefix = appendRequest(l.prefix, words...)
}

// write sends request with the internal commands around it. If it is the last one before l is
// released, the client's name is removed in the same round trip. n is 0 only if none of request
// was written.
func (l *link) write(request []byte, last bool) (n int, err error) {
	prefix := l.prefix
	l.prefix = nil
	if len(request) > maxShared { // too large to copy
		if prefix != nil {
			_, _ = l.conn.Write(prefix) // an error surfaces in the next write or read
		}
		return l.conn.Write(request)
	}

	var suffix []byte
	if last && l.named {
		l.restoring = true
		suffix = appendRequest(nil, "CLIENT", "SETNAME", l.backend.dialer.Options.ClientName)
	}
	if prefix != nil || suffix != nil {
		request = slices.Concat(prefix, request, suffix)
	}
	return l.conn.Write(request)
}

// mayUnblock reports whether a CLIENT UNBLOCK with l's id, sent through master, would reach l.
func (l *link) mayUnblock(ctx context.Context, master *redis.Client) bool {
	return vconnhook.MasterOf(master).CheckUnblock(ctx, l.conn.(*pool.Conn)) == vconnhook.Valid
}

// read passes incoming frames to l.frames until the connection fails or is released. ctx is that
// of borrowFrom.
func (l *link) read(ctx context.Context, buf []byte) {
	defer close(l.frames)
	const small = 4 << 10
	scanner := resp.NewScanner(anyReply)
	for size := cap(buf); ; { // size is the capacity of buf's whole underlying array
		n, need, _, err := scanner.Next(buf)
		if n > 0 {
			l.frames <- buf[:n:n]
			buf = buf[n:]
			continue
		}
		if err == nil {
			switch {
			case len(buf) == cap(buf):
				buf = redisdial.Grow(buf, need)
				size = cap(buf)
			case len(buf) == 0 && size > small: // drop a large buffer: a subscriber may be idle for days
				buf, size = make([]byte, 0, small), small
			}
			n, err = l.conn.Read(buf[len(buf):cap(buf)])
			buf = buf[:len(buf)+n]
		}
		if n == 0 && err != nil {
			orderly := err == io.EOF && l.halfClosed.Load()
			l.lost.Store(!orderly && ctx.Err() == nil)
			if len(buf) > 0 || !isTimeout(err) {
				l.dirty.Store(true)
			}
			return
		}
	}
}

// incoming returns l's channel of frames, or nil if l is nil.
func (l *link) incoming() <-chan []byte {
	if l == nil {
		return nil
	}
	return l.frames
}

func (l *link) hasState() bool { return l.watching || l.subscribed() || l.pinned.Load() }

// settle decides what happens to the dedicated connection l after a request. The worker keeps l if
// l has server-side state, and otherwise releases it.
func (w *worker) settle(l *link) {
	switch {
	case l == nil:
	case l.hasState() && (w.held == nil || w.held == l):
		w.held = l
	default:
		w.release(l)
	}
}

// release returns a dedicated connection to the pool, or closes it.
func (w *worker) release(l *link) {
	if w.held == l {
		w.held = nil
	}
	if w.watch != nil && w.watch.link == l {
		w.watch = nil
	}
	l.login.close()
	w.mu.Lock()
	w.publishLocked() // from now on, other clients cannot find l
	w.mu.Unlock()
	if pooled, ok := l.conn.(*pool.Conn); ok && l.lost.Load() {
		pooled.MarkBroken() // have it fenced: behind a balancer, the server may still serve it
	}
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

// restoreName removes the client's name from the dedicated connection, and reports whether it
// succeeded. Its timeout is short, because it delays the client's reply.
func (l *link) restoreName() bool {
	if !l.named {
		return true
	}
	if !l.restoring {
		_, _ = l.write(nil, true)
	}
	select {
	case reply := <-l.frames:
		return string(reply) == replyOK
	case <-time.After(100 * time.Millisecond):
		return false
	}
}

// watchLink returns the separate connection for WATCH, or nil.
func (w *worker) watchLink() *link {
	if w.watch == nil {
		return nil
	}
	return w.watch.link
}

func (w *worker) dropLinks() {
	if w.held != nil {
		w.release(w.held)
	}
	if w.watch != nil {
		w.release(w.watch.link)
	}
}
