package fdengine

import (
	"time"

	"github.com/fdengine/fullduplex/internal/silence"
	"github.com/fdengine/fullduplex/panics"
)

// The process may be paused, as a serverless function is between calls. When it resumes, its
// goroutines run in any order, so the writer and the sweeper can be ahead of what the reader finds
// in the socket. Both let the reader catch up before a step that cannot be undone: a write after an
// idle period, and a read timeout.

const (
	maxCatchUp = time.Second // the longest wait for a reader that does not run
	// maxBusyChecks ends the wait for a reader that runs, but cannot empty the socket because data
	// keeps arriving.
	maxBusyChecks = 8
)

// catchUp waits until the reader has taken all data from the socket, or has exited because the
// server closed the connection. It returns at once if the socket cannot be inspected.
func (s *session) catchUp() {
	interval := 50 * time.Microsecond
	waited := time.Duration(0)
	busy := 0

	for waited < maxCatchUp && busy < maxBusyChecks && s.readable() {
		before := s.reader.progress.Load()
		if !s.sleep(interval) {
			return
		}

		if s.reader.progress.Load() != before {
			busy++
		}

		waited += interval
		interval = min(2*interval, tick)
	}
}

// readable reports whether the socket has data or was closed by the server. It returns false if the
// socket cannot be inspected.
func (s *session) readable() (yes bool) {
	_ = s.e.connError(panics.Catch("conn.SyscallConn", func() error { yes = !s.conn.Quiet(); return nil }))
	return yes
}

// sleep waits for d. It returns false early if the reader has exited or the engine has stopped.
func (s *session) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-s.reader.done:
	case <-s.e.stop.Done():
	}
	return false
}

// wasQuietLocked reports whether the last write is so long ago that the process may have been paused.
func (s *session) wasQuietLocked(now int64) bool {
	if s.inFlightLoad.calls > 0 {
		return now-s.takenAt >= int64(silence.BusyGap)
	}
	return now-s.takenAt >= int64(silence.IdleGap)
}

// checkSocketLocked is catchUp for the writer. It releases the engine's lock meanwhile.
func (s *session) checkSocketLocked() {
	s.e.mu.Unlock()
	defer s.e.mu.Lock()
	s.catchUp()
}

// overdue is the state of the check that precedes a read timeout. Progress of the awaited reply
// resets it.
//
//	notOverdue -> checkingOverdue -> confirmedOverdue
type overdue uint8

const (
	notOverdue overdue = iota
	checkingOverdue
	confirmedOverdue
)

// confirmOverdueLocked reports whether the reader has caught up since ReadTimeout expired at
// deadline, without finding the reply. The first call starts that check, which ends with a sweep.
func (s *session) confirmOverdueLocked(deadline int64) bool {
	if e := s.e; s.overdue == notOverdue {
		s.overdue = checkingOverdue
		s.overdueChecks++
		check := s.overdueChecks
		late := time.Duration(e.now() - deadline)

		e.start(func() {
			defer e.change(func() { // also runs if the connection calls Goexit
				if s.overdue == checkingOverdue && s.overdueChecks == check {
					s.overdue = confirmedOverdue
				}
				e.sweepByLocked(e.now())
			})

			s.catchUp()
			// The reader may hold bytes that it has yet to parse. A late sweep means a pause.
			s.sleep(min(late, silence.MaxGrace))
		})
	}

	return s.overdue == confirmedOverdue
}
