package dial

import (
	"cmp"
	"errors"
	"os"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
)

// Send and Receive are a faster RoundTrip for the usual case: a small request whose reply arrives
// soon and in one piece. They need a connection for which socket.Standard is true, and leave their
// deadlines on it for the next call. The holder must call ClearDeadlines before it gives the
// connection to other code. After an error the connection is marked as broken.

const (
	// MaxShort is the size of the largest request for Send, in bytes. The socket's buffer is empty
	// between requests and takes that much at once, so the write need not be interruptible.
	MaxShort = 4 << 10

	// firstWait is about how long Receive waits for a complete reply before it falls back to
	// RoundTrip. The wait is capped at 1/16 of the timeout, and the timeout can fire late by the
	// length of the wait.
	firstWait = 50 * time.Millisecond

	minReadRoom, readSize = 512, 4 << 10 // in bytes
)

// Send writes one request of at most MaxShort bytes. Unread must be empty. A timeout that is not
// positive means no limit. On error, fate is the request's fate.
func (w *Conn) Send(request []byte, timeout time.Duration) (fate fdengine.Fate, err error) {
	if timeout > 0 {
		if err := w.writeDeadline.Ensure(w.Net.SetWriteDeadline, timeout); err != nil {
			w.lease.MarkBroken()
			return fdengine.NotSent, err
		}
	}
	n, err := w.Net.Write(request)
	if err == nil {
		return fdengine.MaybeExecuted, nil
	}
	w.lease.MarkBroken()
	if n < len(request) && w.lease.ExactWrite() {
		return fdengine.NotSent, err
	}
	return fdengine.MaybeExecuted, err
}

// Receive returns the reply to the request that Send wrote. The result is never overwritten.
// timeout works like fdengine.ExchangeOptions.ReadTimeout, and must be the same in each call.
func (w *Conn) Receive(timeout time.Duration) ([]byte, error) {
	if err := w.readOnce(timeout); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		w.lease.MarkBroken()
		return nil, err
	}
	if len(w.Unread) > 0 {
		n, _, kind, err := w.scan.Next(w.Unread)
		if err == nil && n > 0 && n <= w.Limit && kind != resp.Push {
			frame := w.Unread[:n:n]
			w.Unread = w.Unread[n:]
			w.watcher.Observe(frame, kind)
			return frame, nil
		}
	}
	var rest Request // an empty request only reads
	_, err := w.RoundTrip(&rest, fdengine.ExchangeOptions{ReadTimeout: timeout})
	return rest.Reply, err
}

// readOnce fills Unread, which must be empty, with one read. It returns an error only if no bytes
// arrived.
func (w *Conn) readOnce(timeout time.Duration) error {
	wait := firstWait
	if timeout > 0 {
		wait = min(wait, timeout/16)
	}
	if err := w.readDeadline.Ensure(w.Net.SetReadDeadline, wait); err != nil {
		return err
	}
	if cap(w.Unread) < minReadRoom {
		w.Unread = make([]byte, 0, readSize)
	}
	n, err := w.Net.Read(w.Unread[:cap(w.Unread)])
	w.Unread = w.Unread[:n]
	if n > 0 {
		return nil
	}
	return err
}

// ClearDeadlines removes the deadlines that Send and Receive have left on the connection.
func (w *Conn) ClearDeadlines() error {
	return cmp.Or(w.readDeadline.Clear(w.Net.SetReadDeadline), w.writeDeadline.Clear(w.Net.SetWriteDeadline))
}
