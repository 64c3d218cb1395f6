package vconn

import (
	"context"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
)

// Closing a socket, or only its sending side, cancels a blocking command, but the server then drops
// any reply that it has not yet written. CLIENT UNBLOCK avoids that loss but is slower, so it is not
// used for a client that has left, which must stop popping at once.

// interrupt ends the blocking command x after the client's input has ended. It returns nil if a
// reply has arrived or may still arrive. That reply must reach the client, because it may hold a
// popped element.
func (w *worker) interrupt(l *link, x *exchange) error {
	_, leftAt, closed := w.departure()
	if closed {
		return io.EOF
	}
	l.dirty.Store(true)
	w.mu.Lock()
	w.mu.waiting.since = time.Now()
	w.mu.Unlock()

	if r := parse(x.request); leftAt.IsZero() && w.dialer.shutdownExpires.Load() && takesOnlyCopy(&r) {
		return w.awaitPop(l, x)
	}

	ctx, cancel := context.WithTimeout(w.ctx, time.Second)
	defer cancel()
	if leftAt.IsZero() && l.master.Engine().Stats().Outage == 0 && string(l.unblock(ctx)) == ":1\r\n" {
		return io.EOF
	}
	if pooled, ok := l.conn.(*pool.Conn); ok {
		l.halfClosed.Store(true)
		if half, ok := pooled.Conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
			return nil
		}
	}
	return errLinkLost
}

// takesOnlyCopy reports whether the reply to a blocking command may hold an element that the server
// does not keep.
func takesOnlyCopy(r *redis.Request) bool {
	switch r.Name {
	case "BLMOVE", "BRPOPLPUSH", "XREAD", "WAIT", "WAITAOF":
		return false
	case "XREADGROUP":
		return slices.ContainsFunc(words(r), func(word string) bool { return strings.EqualFold(word, "NOACK") })
	}
	return true
}

// awaitPop waits for the server's answer to x, however long it takes, and meanwhile tries to unblock x.
func (w *worker) awaitPop(l *link, x *exchange) error {
	ctx, cancel := context.WithCancel(w.ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		l.keepUnblocking(ctx)
	}()
	defer func() {
		cancel()
		<-stopped
	}()
	w.dialer.awaitedPops.Add(1)
	defer w.dialer.awaitedPops.Add(-1)

	for x.got < x.spec.Frames {
		select {
		case <-w.left:
			return w.interrupt(l, x)
		case frame := <-l.frames:
			if err := w.receive(l, x, frame); err != nil {
				return err
			}
		}
	}
	if r := resp.NewReader(x.reply); r.Null() {
		return io.EOF // the client may have set no timeout, and so expect no such reply
	}
	return nil
}

// keepUnblocking repeats CLIENT UNBLOCK, which can arrive before the command, until it succeeds or is denied.
func (l *link) keepUnblocking(ctx context.Context) {
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		reply := l.unblock(ctx)
		if string(reply) == ":1\r\n" || hasCode(reply, "NOPERM") || hasCode(reply, "ERR") {
			return
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// unblock sends CLIENT UNBLOCK for l on the shared connection, and returns the reply, or nil.
func (l *link) unblock(ctx context.Context) []byte {
	x := single("CLIENT", "UNBLOCK", strconv.FormatInt(l.server.ID, 10))
	x.spec = fdengine.Spec{Frames: 1, FailFast: true}
	if !l.mayUnblock(ctx, l.master) || l.master.Do(ctx, x) != nil {
		return nil
	}
	return x.reply
}
