package fdengine

import (
	"errors"
	"time"

	"github.com/fdengine/fullduplex/internal/wakeup"
)

// Some servers can stall after a reply, and ignore the requests behind it until more bytes arrive. If the
// protocol says so, each reply frame arms one wake-up: a harmless request that the writer sends when the
// replies stop although commands are unanswered.
//
// A wake-up is a batch in flight, so that its reply finds it, but it is no command. It counts in no limit,
// statistic or timeout, nobody waits for it, and its reply is dropped.

// wakeUpAfter is how long the replies must have stopped.
const wakeUpAfter = int64(40 * time.Millisecond)

// errLostReply closes a connection on which a command was about to get the reply to a wake-up. Otherwise
// each later command would get one too, and no timeout would end that.
var errLostReply = &FramingError{errors.New("the server has left out a reply")}

// wakeUps is the state of a session's wake-ups. The engine's lock guards all fields but call, reply and denied.
type wakeUps struct {
	call     *call  // stands for each wake-up in flight; nil if the server needs none
	reply    string // the usual reply to a wake-up
	armedAt  int64  // when the last reply frame arrived, or 0 if its wake-up is used
	frames   int    // how many frames of an incomplete reply had arrived by then
	due      bool   // the writer must send a wake-up
	writing  bool   // it is doing so
	inFlight int

	denied func(frame, request []byte) bool // see wakeup.Request
}

func newWakeUps(proto Protocol) wakeUps {
	p, ok := proto.(wakeup.Protocol)
	if !ok {
		return wakeUps{}
	}
	request := p.WakeUp()
	if request.Encoded == "" {
		return wakeUps{}
	}
	c := &call{request: []byte(request.Encoded)}
	c.state.Store(orphaned) // so that nothing fails or retries it
	return wakeUps{call: c, reply: request.Reply, denied: request.Denied}
}

// armWakeUpLocked accounts for the reply frames that r has just handled.
func (s *session) armWakeUpLocked(r *reader, now int64) {
	u := &s.wakeUps
	if r.answered.calls+r.wakeUpReplies == 0 && r.frames == u.frames {
		return
	}
	u.inFlight -= r.wakeUpReplies
	r.wakeUpReplies = 0
	u.armedAt, u.frames = now, r.frames
	u.due = false
	s.scheduleWakeUpLocked(now)
}

// scheduleWakeUpLocked makes the sweeper check for a stall that begins now.
func (s *session) scheduleWakeUpLocked(now int64) {
	if s.wakeUps.armedAt != 0 && s.inFlightLoad.calls > 0 {
		s.e.sweepByLocked(now + wakeUpAfter)
	}
}

// checkWakeUpLocked requests the armed wake-up if the replies have stopped. due is as for checkTimeoutsLocked.
func (s *session) checkWakeUpLocked(due func(int64) bool) {
	u := &s.wakeUps
	waiting := s.replyDueSince != 0 && s.deliveringSince == 0
	if u.armedAt == 0 || !waiting || !due(max(u.armedAt, s.replyDueSince)+wakeUpAfter) {
		return
	}
	s.eachInFlightLocked(func(c *call) {
		if _, exempt := c.cmd.(wakeup.Exempted); !exempt && c != u.call {
			u.due, u.armedAt = true, 0
		}
	})
}

// startWakeUpLocked puts a wake-up in flight, and returns its batch for the writer.
func (s *session) startWakeUpLocked() []*call {
	u := &s.wakeUps
	u.due, u.writing = false, true
	u.inFlight++
	s.inFlight = append(s.inFlight, []*call{u.call})
	return []*call{u.call} // a copy, because the reader recycles the other slice
}

// writeWakeUp is write for the batch of startWakeUpLocked.
func (w *writer) writeWakeUp(calls []*call) {
	w.begin(calls)
	w.buf = append(w.buf, calls[0].request...)
	w.send(w.buf)
	w.s.e.change(func() { w.s.wakeUps.writing, w.s.writeBy = false, 0 })
}

// answersWakeUp reports whether frame, which is due to c, is really the reply to a wake-up.
func (r *reader) answersWakeUp(c *call, frame []byte, kind Kind) bool {
	if kind != KindRefusal {
		return string(frame) == r.wakeUpReply
	}
	request := c.request
	if c.isRun() {
		request, _, _ = c.run.requests.Split(c.run.first + c.run.read)
	}
	return r.s.wakeUps.denied(frame, request)
}

// dropWakeUpReply consumes the reply to a wake-up, which has n bytes.
func (r *reader) dropWakeUpReply(n int) {
	r.next++
	r.r += n
	r.wakeUpReplies++
}
