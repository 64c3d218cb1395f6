package server

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Memory budgets, in bytes, for the large request and reply buffers of all connections. Waiting for
// memory needs no deadline, because a client that stalls while it holds part of a budget is
// disconnected.
const (
	frameTotal   = 48 << 20
	replyTotal   = 48 << 20
	stallTimeout = 2 * time.Second // how long a client that holds budgeted memory may stall; below the clients' default read timeout

	maxLoading = 8 // most replies loaded from disk at once; their memory is not yet charged to the budget

	frameSlack = 4 << 10 // bytes allowed for the fields around a payload
	fullPage   = 5 << 20 // about the largest reply to a LIST
)

// inbox is the read buffer of a connection. A frame larger than maxEntry gets a buffer of its own,
// which is charged to the frameTotal memory budget.
type inbox struct {
	buf   []byte // bytes received but not yet parsed
	small []byte // the regular buffer, set aside while buf is a large one; else nil
	share *membudget.Share
}

// fill reads more bytes into the buffer. With the regular buffer it reads once. With a large one it
// reads toward a total of need bytes, and may disconnect a client that stalls.
func (in *inbox) fill(c *conn, need int) (err error) {
	n, room := 0, in.buf[len(in.buf):cap(in.buf)]
	if in.small == nil {
		n, err = c.Read(room)
	} else {
		n, err = in.share.Read(c.Conn, room, min(max(need-len(in.buf), 1), len(room)), c.interrupt)
	}
	in.buf = in.buf[:len(in.buf)+n]
	return err
}

// advance discards the first taken bytes of the buffer, and makes room for a frame of at least need
// bytes.
func (in *inbox) advance(taken, need int) {
	rest, filled := in.buf[taken:], len(in.buf) == cap(in.buf)
	if in.small != nil && taken > 0 && len(rest) < cap(in.small) {
		in.buf, in.small = in.small, nil
		in.share.Release()
	}
	in.buf = append(in.buf[:0], rest...)
	size := cap(in.buf)
	switch {
	case in.small != nil && len(in.buf) == size:
		size = min(2*size, maxFrame+frameSlack)
	case in.small != nil:
	case need > maxEntry:
		in.small, size = in.buf, min(need, wire.MaxPayload)+frameSlack
	case need > size || filled: // each read becomes a log entry, so a small buffer would split a burst over several syncs
		size = min(max(need, 2*size), maxEntry)
	}
	if size > cap(in.buf) {
		_ = in.share.Grow(context.Background(), size, maxFrame+frameSlack)
		in.buf = append(make([]byte, 0, size), in.buf...)
	}
}

// interrupt disconnects a client that stalls while others wait for its memory.
func (c *conn) interrupt() {
	c.s.o.Log.Warn("disconnecting a client that has stalled in a large request or reply", "client", c.RemoteAddr().String())
	_ = c.Close()
}

// awaitRoom blocks until size bytes of the reply budget are reserved for this connection. Only the
// writer calls it.
func (c *conn) awaitRoom(size int) { _ = c.replyShare.Grow(context.Background(), size, size) }

// append builds the reply to a read request. If the reply does not fit the memory budget, append
// discards it, waits for room and builds it again. Building first means that small replies never
// wait.
func (r read) append(dst []byte) []byte {
	if isFullList(r.q) {
		r.c.awaitRoom(2 * fullPage) // room for both the records and their encoding
	}
	reply := r.build(dst)
	if size := len(reply); !r.c.replyShare.TrySet(size) {
		r.c.replyShare.Release()
		r.c.awaitRoom(size)
		return r.build(dst)
	}
	return reply
}

// loading wraps the load function so that at most maxLoading such calls run at once in the server.
func (s *Server) loading(load func()) func() {
	return func() {
		s.loads <- struct{}{}
		defer func() { <-s.loads }()
		load()
	}
}

func isFullList(q wire.Request) bool {
	switch q := q.(type) {
	case wire.List:
		return q.Full
	case wire.ListNoOutput:
		return q.Full
	}
	return false
}
