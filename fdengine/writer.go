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
	mostWrite  = 256 << 10 // bytes of one write, and of one batch unless one request is larger
	smallPiece = 16 << 10  // where a write cannot be interrupted and go on (TLS), progress is seen piece by piece
)

// writer writes what one connection gets, on a goroutine of its own that the engine goroutine waits
// for. Nobody else writes there.
type writer struct {
	s        *session
	buf      []byte // of the last batch, what the next write sends
	ends     []int  // where each call of it ends, in bytes of the batch
	accepted int    // bytes of it that the kernel has; all that were tried where the connection cannot tell
	exact    bool   // it can
	bare     bool   // it has no deadlines
	inWrite  bool   // the code of the connection is running
	err      error  // why nothing more is written
}

func newWriter(s *session) *writer { return &writer{s: s, exact: s.conn.ExactWrite()} }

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
		if n := len(e.mu.queue); s.ending == reasonNone && n > 0 && e.mu.queue[n-1].done != (pinged{}) {
			s.comeToAnEndLocked()
		}
		switch {
		case !s.dueLocked():
			e.park()
		case s.dead || s.ending != reasonNone || e.overLocked():
			return nil
		default:
			if calls := s.takeLocked(); len(calls) > 0 {
				s.inFlight, s.copying = append(s.inFlight, calls), true
				return calls
			}
		}
	}
}

// comeToAnEndLocked retires the connection before anything more is written, if it has been held for
// too long, or the pool wants it back.
func (s *session) comeToAnEndLocked() {
	if most := int64(s.e.opt.MaxHold); most > 0 && s.e.now()-s.began >= most {
		s.retireLocked(reasonRecycle, nil)
	} else if s.conn.ShouldHandoff() {
		s.retireLocked(reasonRecycle, errHandoff)
	}
}

// takeLocked takes what one write can hold from the head of the queue, and one call at least, less
// those whose callers have left.
func (s *session) takeLocked() []*call {
	e := s.e
	n, size, most := 0, 0, e.opt.Window-s.flying.calls
	if s.trial > 0 {
		most = min(most, s.trial)
	}
	for n < len(e.mu.queue) && n < most {
		c := e.mu.queue[n]
		if n > 0 && (size+c.size() > min(mostWrite, e.opt.WindowBytes-s.flying.bytes) || c.onLastSend()) {
			break
		}
		size += c.size()
		if n++; c.onLastSend() {
			s.trial = 1 // it goes alone
			break
		}
	}
	live := e.liveLocked(e.dequeueLocked(n), sent)
	e.letInLocked()
	s.widenLocked(len(live))
	return live
}

// dequeueLocked removes the first n calls from the queue. Both slices keep their capacity, so that
// steady traffic allocates none.
func (e *Engine) dequeueLocked(n int) (calls []*call) {
	if last := len(e.mu.spare) - 1; last >= 0 {
		calls, e.mu.spare = e.mu.spare[last], e.mu.spare[:last]
	}
	e.mu.returned = max(e.mu.returned-n, 0)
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

// widenLocked says how many calls a server on trial gets when the n at hand are answered.
func (s *session) widenLocked(n int) {
	e := s.e
	if e.mu.cautious > 0 && 2*s.trial > e.mu.bears {
		e.mu.cautious -= n
	} else if n > 0 {
		s.trial *= 2
	}
	if s.trial > e.opt.Window && e.mu.returned == 0 {
		s.trial = 0
	}
}

// liveLocked keeps those of calls that still wait, moves them to state to, and gives the room of the
// others back: letInLocked comes next.
func (e *Engine) liveLocked(calls []*call, to uint32) []*call {
	live := calls[:0]
	for _, c := range calls {
		if c.state.CompareAndSwap(queued, to) {
			live = append(live, c)
		} else {
			e.mu.held.sub(load{1, c.size()})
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
	if size > mostWrite && calls[0].spec.Frames > 1 { // copied whole: see add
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
	w.s.launch(calls, size)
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
	for early && len(request) > mostWrite {
		w.send(request[:mostWrite])
		request = request[mostWrite:]
	}
	w.buf = append(w.buf, request...)
}

// addPart appends part to the write buffer. With early, it sends the buffer whenever that would overflow.
func addPart[T string | []byte](w *writer, part T, early bool) {
	for early && len(w.buf)+len(part) > mostWrite {
		n := mostWrite - len(w.buf)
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
		if !w.exact || w.bare {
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
		case err != nil && !w.exact:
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
	e, most := w.s.e, w.s.e.opt.WriteTimeout
	switch {
	case most == 0:
	case !w.bare && w.s.conn.SetWriteDeadline(time.Now().Add(most)) == nil:
	default:
		w.bare = true
		e.change(func() { w.s.writeBy = e.now() + int64(most); e.sweepByLocked(w.s.writeBy) })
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

// launch puts a batch in flight, whose last write is about to begin.
func (s *session) launch(calls []*call, size int) {
	e := s.e
	e.change(func() {
		s.writeBegan = e.now()
		if calls[0].done != (pinged{}) {
			s.used = s.writeBegan
		}
		s.copying = false
		s.chargeGatherLocked(s.writeBegan, len(calls))
		s.countFlightLocked(s.writeBegan)
		s.flying.calls += len(calls)
		s.flying.bytes += size
		e.mu.count.Writes++
		e.mu.count.Sent += uint64(len(calls))
		s.tellLocked(Event{Kind: EventWrote, Commands: len(calls), Bytes: size})
	})
}

// wroteLocked notes that the write at hand, if there is one, has returned.
func (s *session) wroteLocked() {
	if s.writeBegan == 0 {
		return
	}
	s.writeBegan, s.writeBy = 0, 0
	now := s.e.now()
	if s.owed == 0 && s.flying.calls > 0 {
		s.owed = now
	}
	if s.e.opt.ReadTimeout > 0 {
		s.e.sweepByLocked(now + int64(s.e.opt.ReadTimeout))
	}
}
