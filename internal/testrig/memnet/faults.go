package memnet

import "time"

// Lane exposes the counters of one direction of a Pipe and injects faults into it. Offsets count
// the bytes in this direction since the Pipe was created. A fault set at an offset that has already
// passed takes effect at once, and a negative offset disables the fault. Lane is safe for
// concurrent use.
type Lane struct {
	p *pair
	i int
}

// Cut describes how a connection fails. The zero value is a close that still delivers all accepted
// bytes.
type Cut struct {
	Reset bool // both ends see ECONNRESET instead of io.EOF and EPIPE
	Drop  bool // discard the accepted but unread bytes in both directions
}

// faults holds the fault settings of one lane. An offset of -1 disables its fault.
type faults struct {
	cutAt     int64
	cut       Cut
	stallAt   int64
	swallowAt int64
	short     struct {
		n   int
		err error
	}
	delay, drip time.Duration
}

var noFaults = faults{cutAt: -1, stallAt: -1, swallowAt: -1}

func (h *Lane) with(f func(l *lane)) {
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	l := &h.p.mu.lanes[h.i]
	f(l)
	// Wake both lanes, because a writer on one lane also waits for an EOF on the other.
	h.p.mu.lanes[0].wakeLocked()
	h.p.mu.lanes[1].wakeLocked()
}

// CutAt cuts the connection once k bytes have been accepted in this direction. The Write that
// reaches offset k succeeds if it has no further bytes. Otherwise it returns a partial count and an
// error.
func (h *Lane) CutAt(k int64, how Cut) {
	h.with(func(l *lane) {
		l.faults.cutAt, l.faults.cut = k, how
		if k >= 0 && l.accepted >= k {
			l.p.cutLocked(how)
		}
	})
}

// CutAfter is like CutAt, but counts n from the bytes accepted so far. With n = 0 it cuts at once.
func (h *Lane) CutAfter(n int64, how Cut) {
	h.with(func(l *lane) {
		l.faults.cutAt, l.faults.cut = l.accepted+n, how
		if n <= 0 {
			l.p.cutLocked(how)
		}
	})
}

// StallAt stops the delivery of all bytes from offset k on, and of the EOF that follows them.
// Writes are still accepted while the buffer has room.
func (h *Lane) StallAt(k int64) { h.with(func(l *lane) { l.faults.stallAt = max(k, -1) }) }

// Freeze stalls the lane at the current read offset, so that even buffered bytes are not delivered.
func (h *Lane) Freeze() { h.with(func(l *lane) { l.faults.stallAt = l.taken }) }

// Thaw undoes Freeze and StallAt.
func (h *Lane) Thaw() { h.StallAt(-1) }

// SwallowAt makes the lane a black hole: bytes from offset k on are accepted without limit and
// discarded.
func (h *Lane) SwallowAt(k int64) { h.with(func(l *lane) { l.faults.swallowAt = max(k, -1) }) }

// ShortWrites makes each Write accept at most n bytes and then fail with err. A nil err disables
// the fault.
func (h *Lane) ShortWrites(n int, err error) {
	h.with(func(l *lane) { l.faults.short.n, l.faults.short.err = n, err })
}

// Delay adds a latency of d to all later writes and to the EOF.
func (h *Lane) Delay(d time.Duration) { h.with(func(l *lane) { l.faults.delay = max(d, 0) }) }

// Drip limits the delivery of pending and future bytes to one byte per interval. An interval of
// zero or less removes the limit.
func (h *Lane) Drip(interval time.Duration) {
	h.with(func(l *lane) {
		l.faults.drip = max(interval, 0)
		l.advanceLocked()
	})
}

// SetBuffer resizes the buffer without discarding its contents. Zero means DefaultBuffer, and a
// negative n means unbuffered.
func (h *Lane) SetBuffer(n int) {
	if n == 0 {
		n = DefaultBuffer
	}
	h.with(func(l *lane) { l.size = n })
}

// Accepted returns the total number of bytes that writes have accepted.
func (h *Lane) Accepted() (n int64) { h.inspect(func(l *lane) { n = l.accepted }); return n }

// Taken returns the total number of bytes read.
func (h *Lane) Taken() (n int64) { h.inspect(func(l *lane) { n = l.taken }); return n }

// Buffered returns the number of bytes accepted but not yet read, excluding those that SwallowAt
// discarded.
func (h *Lane) Buffered() (n int) { h.inspect(func(l *lane) { n = l.bufferedLocked() }); return n }

// Writes returns the number of non-empty Write calls that have started.
func (h *Lane) Writes() (n int) { h.inspect(func(l *lane) { n = l.writes }); return n }

func (h *Lane) inspect(f func(l *lane)) {
	h.p.mu.Lock()
	defer h.p.mu.Unlock()
	f(&h.p.mu.lanes[h.i])
}
