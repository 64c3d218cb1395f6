package server

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/internal/room"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Memory budgets, in bytes, for the large request and reply buffers of all connections. Waiting for
// memory needs no deadline, because a client that stalls while it holds part of a budget is
// disconnected.
const (
	frameTotal   = 48 << 20
	replyTotal   = 48 << 20
	stallTimeout = 2 * time.Second // the time for each membudget.Block of a client that holds budgeted memory

	maxLoading     = 8 // most replies loaded from disk at once; their memory is not yet charged to the budget
	maxLoadingFull = 2 // the same for pages with payloads, which take up to 10 MiB to build

	recheckInterval = time.Second // how often a LEASE that waits for memory checks how much it still needs

	frameSlack = 4 << 10 // bytes allowed for the fields around a payload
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
	n, free := 0, in.buf[len(in.buf):cap(in.buf)]
	if in.small == nil {
		n, err = c.Read(free)
	} else {
		n, err = in.share.Read(c.Conn, free, min(max(need-len(in.buf), 1), len(free)), c.interrupt)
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
		_ = in.share.Grow(context.Background(), size, size)
		in.buf = append(make([]byte, 0, size), in.buf...)
	}
}

// interrupt disconnects a client that stalls while others wait for its memory.
func (c *conn) interrupt() {
	c.s.o.Log.Warn("disconnecting a client that has stalled in a large request or reply", "client", c.RemoteAddr().String())
	_ = c.Close()
}

// append builds the reply to a read request. If the reply does not fit the memory budget, append
// discards it, waits for room and builds it again. Building first means that small replies never
// wait.
func (r read) append(dst []byte) []byte {
	for share := r.c.replyShare; ; {
		reply := r.build(dst)
		switch size := len(reply); {
		case !r.limit.Allows(size) && reply[0] != '-':
			return wire.AppendError(dst, room.Refuse(size))
		case share.Held() > 0 || share.TrySet(size):
			return reply
		case !r.limit.IsSet():
			_ = share.Grow(context.Background(), size, size)
		case !share.GrowWithin(context.Background(), r.limit.Wait, size):
			return wire.AppendError(dst, room.Refuse(size))
		}
	}
}

// awaitRoom waits for size bytes of the reply budget. Without a limit it may return before it has
// them, because another worker may have taken the large jobs.
func (l lease) awaitRoom(size int) error {
	if !l.limit.IsSet() {
		l.c.replyShare.GrowWithin(context.Background(), recheckInterval, size)
	} else if !l.c.replyShare.GrowWithin(context.Background(), l.limit.Wait, size) {
		return room.Refuse(size)
	}
	return nil
}

// loading wraps the load function so that only a few such calls run at once in the server.
func (r read) loading(load func()) func() {
	slots := r.c.s.loads
	if isFullList(r.q) {
		slots = r.c.s.fullLoads
	}
	return func() {
		slots <- struct{}{}
		defer func() { <-slots }()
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
