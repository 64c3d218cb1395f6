package dial

import (
	"bytes"
	"slices"

	"github.com/fdengine/fullduplex/internal/sizedpool"
	"github.com/fdengine/fullduplex/proto/resp"
)

// These sizes are in bytes.
const (
	minBurst, maxBurst = 64 << 10, 256 << 10 // the buffers that a Reader borrows
	largeFrame         = minBurst / 2        // a Reader gives a larger frame an array of its own
	maxTrusted         = 4 << 20             // an announced length may be false, so at first allocate no more for it
)

// Grow copies buf, the start of a frame of at least need bytes, to a new array with room for the rest.
func Grow(buf []byte, need int) []byte {
	missing := need - len(buf)
	if missing > maxTrusted && missing/16 > len(buf) {
		missing = max(maxTrusted, 16*len(buf))
	}
	// The need of an aggregate rises with each element, so also grow in proportion.
	grown := make([]byte, len(buf)+max(missing, readSize, len(buf)/2))
	copy(grown, buf)
	return grown[:len(buf)]
}

// Reader reads a long stream of frames from a Conn. Unlike Conn.Frame, it reuses its buffers. It waits
// with a small one, and borrows a larger one while data keeps arriving.
type Reader struct {
	conn     *Conn
	small    []byte
	borrowed *sizedpool.Buffer // holds conn.Unread, or is nil
	single   bool              // conn.Unread lies in an array for one large frame, which is never reused
	need     int               // minimum size of the incomplete frame
	filled   bool              // the last read filled the buffer
}

// NewReader takes over reading from conn.
func NewReader(conn *Conn) *Reader { return &Reader{conn: conn, small: make([]byte, 0, readSize)} }

// Next returns the next buffered frame, or nil if Fill must be called. The frame is valid until then.
func (r *Reader) Next() (frame []byte, kind resp.Kind, err error) {
	frame, r.need, kind, err = r.conn.buffered()
	return frame, kind, err
}

// Keep returns part of the last frame in memory that the caller owns.
func (r *Reader) Keep(part []byte) []byte {
	if r.single && len(part) > largeFrame {
		return slices.Clip(part)
	}
	return bytes.Clone(part)
}

// Fill reads from the connection once.
func (r *Reader) Fill() error {
	r.makeRoom()
	err := r.conn.fill()
	r.filled = len(r.conn.Unread) == cap(r.conn.Unread)
	return err
}

// makeRoom moves the incomplete frame to the buffer for the next read.
func (r *Reader) makeRoom() {
	w, old := r.conn, r.borrowed
	large := r.need > largeFrame
	r.borrowed = nil
	switch streaming := r.filled && len(w.Unread) > 0; {
	case large && r.single && len(w.Unread) < cap(w.Unread):
	case large:
		w.Unread = Grow(w.Unread, r.need)
	case streaming || r.need > readSize:
		switch {
		case old == nil:
			r.borrowed = sizedpool.Get(minBurst)
		case streaming && cap(old.B) < maxBurst:
			r.borrowed = sizedpool.Get(maxBurst)
		default:
			r.borrowed, old = old, nil
		}
		w.Unread = append(r.borrowed.B, w.Unread...)
	default:
		w.Unread = append(r.small, w.Unread...)
	}
	r.single = large
	sizedpool.Put(old)
}
