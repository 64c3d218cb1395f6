package memnet

import (
	"io"
	"sync"
	"syscall"
	"time"
)

// lane is one direction of a pipe. A byte passes through three states: accepted (counted by a
// Write), arrived (past any delay or rate limit) and taken (returned by a Read). All fields are
// guarded by p.mu.
type lane struct {
	p         *pair
	buf       []byte // buf[head:] holds the bytes accepted but not yet read
	head      int
	arrived   int     // number of bytes in buf[head:] that have arrived
	inTransit []chunk // bytes and EOF still in transit, oldest first
	size      int     // buffer capacity in bytes; negative means unbuffered
	wanted    int     // total bytes requested by blocked Read calls
	accepted  int64   // total bytes accepted by Write
	taken     int64   // total bytes returned by Read
	writes    int     // number of Write calls with a non-empty slice

	writing      bool  // a Write is in progress, and other Writes must wait
	writeErr     error // error for all further writes; nil while the lane is open
	readerClosed bool  // the reading end was closed
	ended        bool  // an EOF has been queued after the last byte
	endArrived   bool
	endErr       error // returned by Read after the last byte: io.EOF or ECONNRESET

	faults    faults
	lastDrip  time.Time
	timer     *time.Timer
	timerGen  int
	readable  *sync.Cond
	writeable *sync.Cond
}

// chunk is n bytes, or the EOF, in transit until the time due.
type chunk struct {
	n   int
	end bool
	due time.Time
}

func (l *lane) init(p *pair, size int) {
	l.p = p
	l.size = size
	l.faults = noFaults
	l.readable = sync.NewCond(&p.mu.Mutex)
	l.writeable = sync.NewCond(&p.mu.Mutex)
}

func (l *lane) wakeLocked() {
	l.readable.Broadcast()
	l.writeable.Broadcast()
}

func (l *lane) bufferedLocked() int { return len(l.buf) - l.head }

// roomLocked returns the number of bytes that the lane can accept now.
func (l *lane) roomLocked() int {
	size := l.size
	if size < 0 {
		size = l.wanted
	}
	return size - l.bufferedLocked()
}

// acceptLocked accepts as many bytes of p as the buffer and the fault offsets allow, and returns
// the count, which is at least one if there is room. It cuts the connection if the cut offset is
// reached.
func (l *lane) acceptLocked(p []byte) int {
	f := &l.faults
	n := len(p)
	if f.cutAt >= 0 {
		n = min(n, int(f.cutAt-l.accepted))
	}
	switch {
	case f.swallowAt >= 0 && l.accepted >= f.swallowAt:
		// Count the bytes as accepted, but discard them.
	default:
		if f.swallowAt >= 0 {
			n = min(n, int(f.swallowAt-l.accepted))
		}
		n = min(n, l.roomLocked())
		if n <= 0 {
			return 0
		}
		if l.head > 0 && len(l.buf)+n > cap(l.buf) {
			l.buf = l.buf[:copy(l.buf, l.buf[l.head:])]
			l.head = 0
		}
		l.buf = append(l.buf, p[:n]...)
		l.sendLocked(chunk{n: n})
	}
	l.accepted += int64(n)
	if f.cutAt >= 0 && l.accepted >= f.cutAt {
		l.p.cutLocked(f.cut)
	}
	return n
}

// takeLocked moves arrived bytes into p, up to the stall offset if one is set.
func (l *lane) takeLocked(p []byte) int {
	n := min(len(p), l.readyLocked())
	if n <= 0 {
		return 0
	}
	copy(p, l.buf[l.head:l.head+n])
	l.head += n
	l.arrived -= n
	l.taken += int64(n)
	if l.head == len(l.buf) {
		l.buf, l.head = l.buf[:0], 0
	}
	l.writeable.Broadcast()
	return n
}

// readyLocked returns the number of bytes that can be read now.
func (l *lane) readyLocked() int {
	n := l.arrived
	if s := l.faults.stallAt; s >= 0 {
		n = min(n, max(0, int(s-l.taken)))
	}
	return n
}

// endSeenLocked reports whether the EOF has reached the reading end. A stall blocks the EOF as well
// as data.
func (l *lane) endSeenLocked() bool {
	s := l.faults.stallAt
	return l.endArrived && (s < 0 || l.accepted < s)
}

// atEndLocked returns the final read error once all bytes have been read, or nil if more may
// arrive.
func (l *lane) atEndLocked() error {
	if l.bufferedLocked() > 0 || !l.endSeenLocked() {
		return nil
	}
	return l.endErr
}

// endLocked queues the end of the stream after the accepted bytes. Only the first call has an
// effect.
func (l *lane) endLocked(err error) {
	if l.ended {
		return
	}
	l.ended, l.endErr = true, err
	l.sendLocked(chunk{end: true})
}

// cutLocked cuts the lane for both its reader and its writer. Stalled bytes are discarded.
func (l *lane) cutLocked(how Cut) {
	var readErr, writeErr error = io.EOF, syscall.EPIPE
	if how.Reset {
		readErr, writeErr = syscall.ECONNRESET, syscall.ECONNRESET
	}
	if l.writeErr == nil {
		l.writeErr = writeErr
	}
	switch s := l.faults.stallAt; {
	case how.Drop:
		l.discardLocked(0)
	case s >= 0:
		l.discardLocked(max(0, int(s-l.taken)))
	}
	l.faults.stallAt = -1
	if !l.ended {
		l.ended, l.endErr = true, readErr
		l.inTransit = append(l.inTransit, chunk{end: true, due: time.Now()})
	} else if how.Reset {
		l.endErr = readErr
	}
	l.advanceLocked()
	l.wakeLocked()
}

// discardLocked truncates the unread bytes to the first keep. A queued EOF is preserved.
func (l *lane) discardLocked(keep int) {
	if l.bufferedLocked() <= keep {
		return
	}
	l.buf = l.buf[:l.head+keep]
	l.arrived = min(l.arrived, keep)
	left := keep - l.arrived
	kept := l.inTransit[:0]
	for _, c := range l.inTransit {
		if !c.end {
			c.n = min(c.n, left)
			left -= c.n
		}
		if c.end || c.n > 0 {
			kept = append(kept, c)
		}
	}
	l.inTransit = kept
}
