package fdengine

// slowStart limits what the engine sends after a connection has ended with commands unanswered. It sees
// only counts: the engine reports each session and batch, and asks for the limits. The zero value sets
// no limit. The engine's lock guards it, and only its methods use its fields.
//
// One of the retried commands may be what broke the connection. So the next session sends one batch at
// a time, starting with one command and doubling. That isolates the command, and lets the others succeed.
type slowStart struct {
	needed bool // the next session starts slowly
	limit  int  // commands per batch in this session, or 0 for no limit

	// If a batch of a slow start fails, it may have been too large as a whole. Batches then stay
	// within safeBatch, which is half of it, for safeCalls more commands.
	safeBatch, safeCalls int

	// closesAfter is how many replies the latest connection that ended with Verdict.Last gave, or 0
	// once another has given more.
	closesAfter int64
}

// sessionEnd is what slowStart needs to know of a session that has ended.
type sessionEnd struct {
	replies    int64
	unanswered int
	served     bool // a reply showed that the server works
	lost       bool // an unanswered command may have reached the server
	announced  bool // the server closed with Verdict.Last
}

// begin starts a session.
func (s *slowStart) begin() {
	s.limit = 0
	if s.needed {
		s.restart()
	}
}

// restart goes back to batches of one command.
func (s *slowStart) restart() { s.limit = 1 }

// active reports whether a batch must wait until nothing is in flight.
func (s *slowStart) active() bool { return s.limit > 0 }

// batch returns how many commands the next batch may have, if the window has this much room.
func (s *slowStart) batch(room int) int {
	if s.active() {
		return min(room, s.limit)
	}
	return room
}

// window returns how many commands may be in flight after this session's replies so far. A server that
// closes after a number of replies is sent no more than it answered last time, or each connection would
// resend the full window. Beyond that number, the window starts at 1 and doubles with each round trip.
func (s *slowStart) window(full int, replies int64) int {
	switch {
	case s.closesAfter == 0:
		return full
	case replies < s.closesAfter:
		return int(min(int64(full), s.closesAfter-replies))
	}
	return int(min(int64(full), replies-s.closesAfter+1))
}

// sent doubles the limit after a batch of n commands, and removes it once it exceeds the full window.
// It stays while retries are queued, since one of them may have broken the last connection.
func (s *slowStart) sent(n, fullWindow int, retriesQueued bool) {
	if s.safeCalls > 0 && 2*s.limit > s.safeBatch {
		s.safeCalls -= n
	} else if n > 0 {
		s.limit *= 2
	}

	if s.limit > fullWindow && !retriesQueued {
		s.limit = 0
	}
}

// end sets the limits of the next session.
func (s *slowStart) end(how sessionEnd) {
	if s.active() && how.unanswered > 1 && !how.announced {
		s.safeBatch = how.unanswered / 2
		s.safeCalls = 32
	}

	if how.announced {
		s.closesAfter = how.replies
	} else if how.replies > s.closesAfter {
		s.closesAfter = 0
	}

	stillNeeded := s.needed && !how.served
	s.needed = how.lost || stillNeeded
}
