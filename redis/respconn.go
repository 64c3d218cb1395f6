package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// respConn speaks request and reply on a connection that no engine owns, within its deadline.
type respConn struct {
	conn    net.Conn
	lease   *pool.Conn // of conn
	scan    *resp.Scanner
	buf     []byte       // received and not consumed
	limit   int          // of the bytes of one frame
	secret  string       // never to appear in an error; empty: none
	pushed  func([]byte) // gets the pushes between replies; nil: nobody
	watcher replyWatcher
}

// newRespConn is for a handshake.
func newRespConn(conn net.Conn, secret string) *respConn {
	lease, _ := conn.(*pool.Conn)
	return &respConn{conn: conn, lease: lease, scan: resp.NewScanner(resp.Limits{}), limit: 1 << 20, secret: secret}
}

// Next implements fdengine.Protocol. It reports no refusals, because the callers judge the replies.
func (w *respConn) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	n, need, k, err := w.scan.Next(buf)
	if n > 0 && err == nil {
		w.watcher.observe(buf[:n], k)
	}
	if k == resp.Push {
		kind = fdengine.KindPush
	}
	return n, need, kind, err
}

// Verdict implements fdengine.Protocol.
func (*respConn) Verdict([]byte, bool) fdengine.Verdict { return fdengine.Verdict{} }

// rawRequest is a command that is already encoded, and keeps its reply undecoded.
type rawRequest struct {
	request  []byte
	spec     fdengine.Spec
	preamble int
	reply    []byte
}

func (r *rawRequest) Spec() fdengine.Spec { return r.spec }
func (r *rawRequest) Preamble([]byte) int { return r.preamble }

func (r *rawRequest) AppendRequest(dst []byte) ([]byte, error) {
	if len(dst) == 0 {
		return r.request, nil // spares the copy of a large value
	}
	return append(dst, r.request...), nil
}

func (r *rawRequest) DecodeReply(reply fdengine.Reply) error {
	r.reply = reply.Frame // Exchange does not reuse it
	return nil
}

// roundTrip is fdengine.Exchange on this connection. The caller interrupts it by closing that.
func (w *respConn) roundTrip(r *rawRequest, o fdengine.ExchangeOptions) (fdengine.Fate, error) {
	o.Protocol, o.OnPush, o.MaxFrame = w, w.pushed, w.limit
	w.lease.Unread = w.buf
	defer func() { w.buf, w.lease.Unread = w.lease.Unread, nil }()
	fate, err := fdengine.Exchange(context.Background(), w.lease, r, o)
	if framing, ok := err.(*fdengine.FramingError); ok {
		err = framing.Err
	}
	return fate, err
}

// exchange sends all steps at once and checks their replies in order. The first error ends it at
// once, without waiting for the rest; except errFallback and errAuthFirst, which are returned when
// all replies are read.
func (w *respConn) exchange(steps []step) error {
	r := rawRequest{spec: fdengine.Spec{Frames: len(steps)}}
	for _, s := range steps {
		cmd := new(Cmd)
		for word := range strings.FieldsSeq(s.name) {
			cmd.Arg(word)
		}
		r.request = cmd.Args(s.args...).appendTo(r.request)
	}
	answered := 0
	var fallback, failed error
	_, err := w.roundTrip(&r, fdengine.ExchangeOptions{OnFrame: func(frame []byte) error {
		s := &steps[answered]
		answered++
		if fallback == nil {
			if failed = s.check(frame, w.refusal(frame)); failed == errFallback || failed == errAuthFirst {
				fallback, failed = failed, nil
			}
		}
		return failed
	}})
	switch {
	case err == nil:
		return fallback
	case failed != nil || answered == len(steps):
		return err
	case answered == 0 && errors.As(err, new(*resp.ProtocolError)):
		return fmt.Errorf("redis: %w: %w", pool.ErrForeign, err)
	}
	return fmt.Errorf("%s was not answered: %w", steps[answered].name, err)
}

// refusal is the error that frame is, without the secret, which servers quote.
func (w *respConn) refusal(frame []byte) *ServerError {
	return (*ServerError)(failure.ParseRedacted(frame, w.secret))
}

// frame returns the next frame, for a caller that reads without a request; it is valid for ever.
func (w *respConn) frame() ([]byte, resp.Kind, error) {
	for {
		n, need, kind, err := w.scan.Next(w.buf)
		switch {
		case err != nil:
			return nil, 0, err
		case n > 0:
			frame := w.buf[:n:n]
			w.buf = w.buf[n:]
			w.watcher.observe(frame, kind)
			return frame, kind, nil
		case need > w.limit:
			return nil, 0, fmt.Errorf("%w: at least %d bytes, the limit is %d", fdengine.ErrTooLarge, need, w.limit)
		}
		// What was handed out lies before w.buf or in an older array: it is not written to.
		w.buf = slices.Grow(w.buf, 4096)
		n, err = w.conn.Read(w.buf[len(w.buf):cap(w.buf)])
		w.buf = w.buf[:len(w.buf)+n]
		if n == 0 && err != nil {
			return nil, 0, err
		}
	}
}

// write sends b, each piece within timeout; negative: for ever. n is what the connection took.
func (w *respConn) write(b []byte, timeout time.Duration) (n int, err error) {
	const piece = 256 << 10
	for n < len(b) && err == nil {
		if err = w.conn.SetWriteDeadline(deadline(time.Now(), timeout)); err == nil {
			var m int
			m, err = w.conn.Write(b[n:min(n+piece, len(b))])
			n += m
		}
	}
	return n, err
}

// deadline is d after t; none when d is negative.
func deadline(t time.Time, d time.Duration) time.Time {
	if d < 0 {
		return time.Time{}
	}
	return t.Add(d)
}

// errSurplus says that it is not known any more which reply belongs to which command.
var errSurplus = errors.New("redis: unsolicited reply from server")

// pushes returns what came behind the last reply: only pushes, of which the last may be cut off.
func (w *respConn) pushes() ([]byte, error) {
	for left := w.buf; len(left) > 0; {
		n, _, kind, err := w.scan.Next(left)
		switch t := resp.Type(left[0]); {
		case err != nil:
			return nil, err
		case n > 0 && kind != resp.Push, n == 0 && t != resp.TypePush && t != resp.TypeAttribute:
			return nil, errSurplus
		case n == 0:
			return w.buf, nil
		}
		left = left[n:]
	}
	return w.buf, nil
}
