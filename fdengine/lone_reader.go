package fdengine

import "time"

const (
	// maxRest is the longest time that an idle connection may go unread.
	maxRest = 100 * time.Millisecond
	// checkRead is the timeout of a read after a rest, which may find only part of a TLS record.
	checkRead = time.Millisecond
	// maxCheckReads limits those reads, so that a flood of pushes cannot block the writer.
	maxCheckReads = 1024
)

// rest blocks the reader's goroutine while lone callers read for themselves, unless the reader is needed.
// It reports whether a caller has left bytes in the buffer. It may set r.err.
func (r *reader) rest() (unparsed bool) {
	s := r.s
	rests := false
	r.drainTLS()
	s.e.change(func() {
		clean := r.r == r.w && r.err == nil
		rests = clean && s.loan.state == readerReads && s.mayRestLocked()
		if rests {
			s.loan.moveLocked(readerRests)
		}
	})

	if rests {
		r.awaitResume()
		unparsed = r.r < r.w
		r.checkInput()
	}

	r.mayRest = false
	r.loanEnds = 0
	_ = s.conn.SetReadDeadline(time.Time{})
	if s.interrupted.Load() { // restore the deadline that stopReader may have set already
		_ = s.conn.SetReadDeadline(longAgo)
	}
	return unparsed
}

// drainTLS handles the records that crypto/tls has taken from the socket but not yet returned. An
// inspection of the socket cannot see them, and one may close the connection. Under an expired deadline
// Read returns those records, and then times out.
func (r *reader) drainTLS() {
	if !r.s.loan.encrypted() {
		return
	}

	r.loanEnds = 0
	_ = r.s.conn.SetReadDeadline(longAgo)
	for timedOut := false; !timedOut && r.mayReadOn(); {
		timedOut = r.readOnce()
	}
}

// mayReadOn reports whether nothing has happened that only reader.read can handle.
func (r *reader) mayReadOn() bool { return r.err == nil && r.errorFrame == 0 && !r.last }

// checkInput handles the input that arrived during the rest, and only then lets the writer go on. That
// input may close the connection, or be a surplus reply that the next command would take for its own.
func (r *reader) checkInput() {
	s := r.s
	due := false
	s.e.change(func() { due = s.loan.state == readerChecks })
	if !due {
		return
	}

	for i := 0; i < maxCheckReads && r.mayReadOn() && s.readable(); i++ {
		_ = s.conn.SetReadDeadline(time.Now().Add(checkRead))
		r.readOnce()
		r.drainTLS()
	}

	s.e.change(func() {
		if r.err != nil {
			s.markDeadLocked(r.err)
		}
		s.loan.moveLocked(readerReads)
	})
}

// readOnce reads under the current deadline, and handles the bytes. It leaves any failure but that of
// the deadline in r.err.
func (r *reader) readOnce() (timedOut bool) {
	arrived := r.fill()
	timedOut = r.err != nil && isTimeout(r.err)
	if timedOut {
		r.err = nil
	}

	if arrived {
		if err := r.answerAll(); err != nil {
			r.w = r.r // the remaining bytes must not be parsed again
			r.err = err
		}
	}
	return timedOut
}

// awaitResume blocks until the reader is woken, or until the connection has been idle for maxRest.
// It uses only r.s and r.restTimer, because a lone caller may own the reader's other fields.
func (r *reader) awaitResume() {
	s := r.s
	if r.restTimer == nil {
		r.restTimer = time.NewTimer(maxRest)
	}
	defer r.restTimer.Stop()

	for wait := maxRest; ; {
		r.restTimer.Reset(wait)
		select {
		case <-s.loan.resume:
			return
		case <-r.restTimer.C:
		}

		s.e.change(func() {
			wait = maxRest - time.Duration(s.e.now()-s.repliedAt)
			if wait <= 0 {
				wait = maxRest
				s.loan.endRestLocked()
			}
		})
	}
}
