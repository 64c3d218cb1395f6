package fdengine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"
)

const (
	maxWrite   = 256 << 10 // bytes of one write, and of one batch unless one request is larger
	smallPiece = 16 << 10  // where a write cannot be interrupted and go on (TLS), progress is seen piece by piece
)

// writer writes what one connection gets, on a goroutine of its own that the engine goroutine waits
// for. Nobody else writes there.
type writer struct {
	s           *session
	buf         []byte // of the last batch, what the next write sends
	ends        []int  // where each call of it ends, in bytes of the batch
	accepted    int    // bytes of it that the kernel has; all that were tried where the connection cannot tell
	exactWrite  bool   // it can
	noDeadlines bool   // it has no deadlines
	inWrite     bool   // the code of the connection is running
	err         error  // why nothing more is written
}

func newWriter(s *session) *writer { return &writer{s: s, exactWrite: s.conn.ExactWrite()} }

// run writes batches until the session is over. An error is why it cannot go on.
func (w *writer) run() error {
	for w.err == nil {
		calls := w.s.next()
		if calls == nil {
			return nil
		}
		w.write(calls)
	}
	return w.err
}

// next waits for something to write and takes it. nil: the session is over for the writer.
func (s *session) next() []*call {
	e := s.e
	e.mu.Lock()
	defer e.mu.Unlock()
	s.wroteLocked()
	for {
		if n := len(e.mu.queue); s.ending == reasonNone && n > 0 && e.mu.queue[n-1].done != (pingCompletion{}) {
			s.retireIfDueLocked()
		}
		switch {
		case !s.dueLocked():
			e.park()
		case s.dead || s.ending != reasonNone || e.shouldExitLocked():
			return nil
		default:
			if calls := s.takeLocked(); len(calls) > 0 {
				s.inFlight, s.copying = append(s.inFlight, calls), true
				return calls
			}
		}
	}
}

// retireIfDueLocked retires the connection before anything more is written, if it has been held for
// too long, or the pool wants it back.
func (s *session) retireIfDueLocked() {
	if limit := int64(s.e.opt.MaxHold); limit > 0 && s.e.now()-s.began >= limit {
		s.retireLocked(reasonRecycle, nil)
	} else if s.conn.ShouldHandoff() {
		s.retireLocked(reasonRecycle, errHandoff)
	}
}

// takeLocked takes what one write can hold from the head of the queue, and one call at least, less
// those whose callers have left.
func (s *session) takeLocked() []*call {
	e := s.e
	n, size, limit := 0, 0, e.opt.Window-s.inFlightLoad.calls
	if s.slowStart > 0 {
		limit = min(limit, s.slowStart)
	}
	for n < len(e.mu.queue) && n < limit {
		c := e.mu.queue[n]
		if n > 0 && (size+c.size() > min(maxWrite, e.opt.WindowBytes-s.inFlightLoad.bytes) || c.onLastSend()) {
			break
		}
		size += c.size()
		if n++; c.onLastSend() {
			s.slowStart = 1 // it goes alone
			break
		}
	}
	live := e.filterLiveLocked(e.dequeueLocked(n), sent)
	e.acceptWaitingLocked()
	s.growSlowStartLocked(len(live))
	return live
}

// dequeueLocked removes the first n calls from the queue. Both slices keep their capacity, so that
// steady traffic allocates none.
func (e *Engine) dequeueLocked(n int) (calls []*call) {
	if last := len(e.mu.spare) - 1; last >= 0 {
		calls, e.mu.spare = e.mu.spare[last], e.mu.spare[:last]
	}
	e.mu.requeued = max(e.mu.requeued-n, 0)
	queue := e.mu.queue
	if n == len(queue) {
		e.mu.queue = calls
		return queue
	}
	calls = append(calls, queue[:n]...)
	if len(queue) <= 32*n { // bounds the copying per call
		e.mu.queue = slices.Delete(queue, 0, n)
	} else {
		clear(queue[:n])
		e.mu.queue = queue[n:]
	}
	return calls
}

// growSlowStartLocked says how many calls a server on trial gets when the n at hand are answered.
func (s *session) growSlowStartLocked(n int) {
	e := s.e
	if e.mu.safeBatchCalls > 0 && 2*s.slowStart > e.mu.safeBatch {
		e.mu.safeBatchCalls -= n
	} else if n > 0 {
		s.slowStart *= 2
	}
	if s.slowStart > e.opt.Window && e.mu.requeued == 0 {
		s.slowStart = 0
	}
}

// filterLiveLocked keeps those of calls that still wait, moves them to state to, and gives the room of the
// others back: acceptWaitingLocked comes next.
func (e *Engine) filterLiveLocked(calls []*call, to uint32) []*call {
	live := calls[:0]
	for _, c := range calls {
		if c.state.CompareAndSwap(queued, to) {
			live = append(live, c)
		} else {
			e.mu.pending.sub(load{1, c.size()})
		}
	}
	clear(calls[len(live):])
	return live
}

// write writes one batch. All of it is copied before the reader learns of it, and that is before
// the write that ends it: so a reply finds its call, and after it nobody looks at the memory of
// that.
func (w *writer) write(calls []*call) {
	w.buf, w.ends, w.accepted = w.buf[:0], w.ends[:0], 0
	size := 0
	for _, c := range calls {
		size += c.size()
		w.ends = append(w.ends, size)
	}
	if size > maxWrite && calls[0].spec.Frames > 1 { // copied whole: see add
		own, large := w.buf, borrow(size)
		w.buf = large.B
		defer func() {
			w.buf = own
			recycle(large)
		}()
	}
	for _, c := range calls {
		w.add(c)
	}
	w.s.markInFlight(calls, size)
	w.send(w.buf)
}

// add copies the request of one call. One that is larger than a write is alone in its batch, and all but
// its end is sent here: unless it gets several frames, of which the first may come long before that.
func (w *writer) add(c *call) {
	request, early := c.request, c.spec.Frames == 1
	if payload := c.payload; payload != "" {
		at := len(request) - int(c.tail)
		addPart(w, request[:at], early)
		addPart(w, payload, early)
		addPart(w, request[at:], early)
		return
	}
	for early && len(request) > maxWrite {
		w.send(request[:maxWrite])
		request = request[maxWrite:]
	}
	w.buf = append(w.buf, request...)
}

// addPart appends part to the write buffer. With early, it sends the buffer whenever that would overflow.
func addPart[T string | []byte](w *writer, part T, early bool) {
	for early && len(w.buf)+len(part) > maxWrite {
		n := maxWrite - len(w.buf)
		w.buf = append(w.buf, part[:n]...)
		w.send(w.buf)
		w.buf, part = w.buf[:0], part[n:]
	}
	w.buf = append(w.buf, part...)
}

// send writes b. While the kernel takes some of it within WriteTimeout it goes on.
func (w *writer) send(b []byte) {
	for len(b) > 0 && w.err == nil {
		piece := b
		w.setDeadline()
		if !w.exactWrite || w.noDeadlines {
			piece = b[:min(len(b), smallPiece)]
		}
		// Code of the connection may panic: until it says how much it took, it took all.
		w.accepted += len(piece)
		w.inWrite = true
		n, err := w.s.conn.Write(piece)
		late := err != nil && isTimeout(err)
		w.inWrite = false
		switch {
		case n < 0 || n > len(piece) || err == nil && n < len(piece):
			w.err = fmt.Errorf("fdengine: wrote %d of %d bytes: %w", n, len(piece), io.ErrShortWrite)
			return
		case err != nil && !w.exactWrite:
			w.err = err
			return
		case err != nil && (n == 0 || !late):
			w.err = err
		}
		w.accepted -= len(piece) - n
		b = b[n:]
	}
}

// setDeadline gives the next write WriteTimeout. A connection without deadlines is watched by the
// sweeper.
func (w *writer) setDeadline() {
	e, limit := w.s.e, w.s.e.opt.WriteTimeout
	switch {
	case limit == 0:
	case !w.noDeadlines && w.s.conn.SetWriteDeadline(time.Now().Add(limit)) == nil:
	default:
		w.noDeadlines = true
		e.change(func() { w.s.writeBy = e.now() + int64(limit); e.sweepByLocked(w.s.writeBy) })
	}
}

func isTimeout(err error) bool {
	return errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded)
}

// acceptedOf returns how many bytes of c the kernel accepted. c is the nth call in flight, counted
// from the newest, which is 1.
func (w *writer) acceptedOf(c *call, n int) int {
	i := len(w.ends) - n
	if i < 0 { // an earlier batch
		return c.size()
	}
	start := w.ends[i] - c.size()
	return min(max(w.accepted-start, 0), c.size())
}

// markInFlight puts a batch in flight, whose last write is about to begin.
func (s *session) markInFlight(calls []*call, size int) {
	e := s.e
	e.change(func() {
		s.writeBegan = e.now()
		if calls[0].done != (pingCompletion{}) {
			s.usedAt = s.writeBegan
		}
		s.copying = false
		s.chargeGatherLocked(s.writeBegan, len(calls))
		s.countFlightLocked(s.writeBegan)
		s.inFlightLoad.calls += len(calls)
		s.inFlightLoad.bytes += size
		e.mu.count.Writes++
		e.mu.count.Sent += uint64(len(calls))
		s.observeLocked(Event{Kind: EventWrote, Commands: len(calls), Bytes: size})
	})
}

// wroteLocked notes that the write at hand, if there is one, has returned.
func (s *session) wroteLocked() {
	if s.writeBegan == 0 {
		return
	}
	s.writeBegan, s.writeBy = 0, 0
	now := s.e.now()
	if s.replyDueSince == 0 && s.inFlightLoad.calls > 0 {
		s.replyDueSince = now
	}
	if s.e.opt.ReadTimeout > 0 {
		s.e.sweepByLocked(now + int64(s.e.opt.ReadTimeout))
	}
}
