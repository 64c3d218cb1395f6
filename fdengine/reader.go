package fdengine

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/valyala/bytebufferpool"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/panics"
)

const (
	readBuffer = 64 << 10
	readKeep   = 2 << 20 // a buffer that grew beyond this for a large reply returns to the pool after it
)

// reader answers the calls of one connection, oldest first, on a goroutine of its own. All of it
// belongs to that goroutine until over is closed.
type reader struct {
	s     *session
	proto Protocol
	over  chan struct{}

	progress atomic.Uint64 // frames looked at; the sweeper reads it

	borrowed *bytebufferpool.ByteBuffer // holds buf

	buf  []byte
	r, w int // unread bytes
	old  int // bytes from r on that came when nothing was in flight: a reply that begins there is nobody's

	calls []*call // the batch that is being answered
	next  int     // of calls, the oldest one without an answer

	// The reply of that one so far: its frames lie one behind the other from r on.
	frames, have, skip int            // how many, their bytes, and the bytes that are not for the command
	refusals           []refusedFrame // the refusals among them

	at      *call  // taken, and its own code may be running
	running string // user code: the border that it is behind

	refusedHere bool // the server has refused commands on this connection: what it answers now ends no outage

	out   outcomes // of the replies of one read
	flown load     // answered in one read
	good  int      // of them, real answers
}

func newReader(s *session, proto Protocol) *reader {
	r := &reader{s: s, proto: proto, over: make(chan struct{}), out: outcomes{e: s.e}}
	r.resize(max(readBuffer, 2*len(s.conn.Unread)))
	r.w = copy(r.buf, s.conn.Unread) // what the handshake read too much
	s.conn.Unread = nil
	r.old = r.w
	return r
}

// FramingError says that the bytes on a connection are no frames of the protocol, or not those that
// are due: the connection was cut.
type FramingError struct{ Err error }

func (e *FramingError) Error() string {
	return "fdengine: protocol error in reply stream: " + e.Err.Error()
}
func (e *FramingError) Unwrap() error { return e.Err }

var (
	errSurplus = &FramingError{errors.New("unsolicited reply from server")}
	errJudged  = errors.New("fdengine: connection closed after a fatal reply")
	errRefused = errors.New("fdengine: reconnecting because the server refused a command")
)

// run reads until the connection dies, or the read is interrupted because it is given back.
func (r *reader) run() {
	defer close(r.over)
	r.s.e.readerID.Store(goroutineID())
	err := panics.ErrGoexit
	defer func() { // also when user code ends this goroutine
		if err != nil {
			r.s.kill(err)
		}
	}()
	err = panics.Catch("conn.Read", r.read)
	recycle(r.borrowed)
	r.borrowed, r.buf = nil, nil
}

func (r *reader) read() error {
	var err error
	for n := r.w; ; r.w += n {
		if n > 0 {
			if err := r.answerAll(); err != nil {
				return err
			}
		}
		if err != nil {
			if isTimeout(err) && r.s.resting.Load() {
				return nil
			}
			return err
		}
		r.makeRoom()
		n, err = r.s.conn.Read(r.buf[r.w:])
		if n < 0 || n > len(r.buf)-r.w {
			return fmt.Errorf("fdengine: Read returned %d bytes for a buffer of %d", n, len(r.buf)-r.w)
		}
	}
}

// makeRoom leaves space to read into. The buffer grows with what arrives, not with what is
// announced.
func (r *reader) makeRoom() {
	switch {
	case r.r == r.w:
		r.r, r.w = 0, 0
		if len(r.buf) > readKeep {
			r.resize(readBuffer)
		}
	case r.w == len(r.buf) && r.r > len(r.buf)/2:
		r.w = copy(r.buf, r.buf[r.r:r.w])
		r.r = 0
	case r.w == len(r.buf):
		r.resize(2 * len(r.buf))
	}
}

// answerAll gives every whole reply that has arrived to its call. Meanwhile the writer is not
// woken: those who are answered are about to submit.
func (r *reader) answerAll() error {
	r.s.e.change(r.s.beginDeliveryLocked)
	defer r.s.handedOut(r) // also when user code ends this goroutine
	for {
		err := panics.Guard("reader", func(p *panics.Error) { r.survives(p) }, r.answer)
		if err == nil || !r.survives(err) {
			return err
		}
	}
}

// answer takes frames off the buffer until it needs more bytes.
func (r *reader) answer() error {
	for r.r+r.have < r.w {
		r.progress.Add(1)
		rest := r.buf[r.r+r.have : r.w]
		r.running = "Next"
		n, need, kind, err := r.proto.Next(rest)
		r.running = ""
		most := r.s.e.opt.MaxReply
		switch {
		case err != nil:
			return &FramingError{err}
		case n < 0 || n > len(rest):
			return &FramingError{fmt.Errorf("Protocol.Next returned a frame of %d bytes from a buffer of %d", n, len(rest))}
		case r.have+max(n, need) > most:
			return r.tooLarge(kind, r.have+max(n, need))
		case n == 0:
			if r.have == 0 && r.head() == nil {
				r.old = r.w - r.r
			}
			return nil
		case kind == KindPush:
			r.push(rest[:n])
			continue
		}
		c := r.head()
		if c == nil || r.old > 0 {
			return errSurplus
		}
		if kind == KindRefusal {
			r.refusals = append(r.refusals, refusedFrame{r.frames, r.have, r.have + n})
		}
		r.frames++
		r.have += n
		if r.frames == int(c.spec.Skip) {
			r.skip = r.have
		}
		if r.frames == int(c.spec.Frames) {
			if err := r.reply(c); err != nil {
				return err
			}
		}
	}
	return nil
}

// head is the oldest call in flight; nil when there is none.
func (r *reader) head() *call {
	if r.next == len(r.calls) {
		r.calls, r.next = r.s.oldest(r.calls), 0
		if len(r.calls) == 0 {
			return nil
		}
	}
	return r.calls[r.next]
}

// push hands out a frame that answers nothing, and closes the gap that it leaves in a reply.
func (r *reader) push(frame []byte) {
	n := len(frame)
	defer func() { // also when OnPush panics
		copy(r.buf[r.r+n:], r.buf[r.r:r.r+r.have])
		r.r += n
		r.old = max(r.old-n, 0)
	}()
	if f := r.s.e.opt.OnPush; f != nil {
		r.running = "OnPush"
		r.s.e.suspect.Store(true)
		f(frame)
		r.s.e.suspect.Store(false)
		r.running = ""
	}
}

// reply decides what becomes of the oldest call, all frames of whose reply are here. Whoever has
// left it is not told; its verdict still counts for the connection.
func (r *reader) reply(c *call) error {
	if f := r.s.e.opt.OnReply; f != nil {
		r.running = "OnReply"
		f(c.request)
		r.running = ""
	}
	frames := r.buf[r.r : r.r+r.have]
	refused := len(r.refusals) > 0
	var v Verdict
	partly := false
	if refused {
		v, partly = r.judgeRefusals(c, frames)
	}
	mine := c.state.CompareAndSwap(sent, deciding)
	if mine {
		r.at = c
		if c.judges {
			r.running = "Verdict of the command"
			said := v
			if v = c.cmd.(Verdicter).Verdict(frames, c.maybe); v.Then == Reroute && said.Then == Reroute {
				v.Hint = said.Hint
			}
			r.running = ""
		}
	}
	if c.spec.Opaque && v.Ran == RanNo { // perhaps the word of user code, which knows nothing of the connection
		v.Conn = Keep
	}
	if partly {
		v.Ran = RanMaybe
	}
	reply := Reply{Frame: frames[r.skip:], Sends: int(c.sends.Load()) + 1, Maybe: c.maybe}
	r.past(c)
	switch {
	case v.Then == Deliver:
		if !r.refusedHere {
			r.good++
		}
	case mine && r.again(c, &v):
		mine = false
	default:
		r.gap(c)
	}
	if mine {
		r.decode(c, reply, refused)
	}
	return r.judged(v, frames)
}

// decode gives c its answer.
func (r *reader) decode(c *call, reply Reply, refused bool) {
	r.running = "DecodeReply"
	fate, err := carry.Answered, c.cmd.DecodeReply(reply)
	if err != nil {
		err = answerError(err, refused, reply.Maybe, reply.Sends)
		fate = FateOf(err)
	}
	r.running = ""
	r.settle(c, fate, err)
}

// gap breaks the Stream of c, if it is in one: c was refused, or its answer is unknown.
func (r *reader) gap(c *call) {
	if c.stream != nil {
		r.s.e.change(func() { r.s.e.breaksLocked(c) })
	}
}

// past moves behind the reply of c, before user code can keep the reader from it: nothing is
// answered twice.
func (r *reader) past(c *call) {
	r.next++
	r.r += r.have
	r.frames, r.have, r.skip, r.refusals = 0, 0, 0, r.refusals[:0]
	r.flown.add(c)
}

func (r *reader) settle(c *call, fate carry.Fate, err error) {
	r.at = nil
	r.out.end(c, settled, fate, err)
}

// judged does what a verdict says about the connection.
func (r *reader) judged(v Verdict, frames []byte) error {
	if v.Conn == Keep {
		return nil
	}
	said := v.Err
	if said == nil {
		said = fmt.Errorf("%.100q", frames)
	}
	if v.Conn == Cut {
		return fmt.Errorf("%w: %w", errJudged, said)
	}
	r.refusedHere = r.refusedHere || v.Then != Deliver
	r.s.e.change(func() { r.s.retireLocked(reasonRetire, fmt.Errorf("%w: %w", errRefused, said)) })
	return nil
}

// tooLarge ends the session over a frame beyond MaxReply. The command that it answers has its
// answer, and is not sent again.
func (r *reader) tooLarge(kind Kind, size int) error {
	err := fmt.Errorf("frame of at least %d bytes, limit %d", size, r.s.e.opt.MaxReply)
	if c := r.head(); c != nil && r.old == 0 && kind != KindPush {
		mine := c.state.CompareAndSwap(sent, deciding)
		r.past(c)
		if mine {
			r.settle(c, carry.Answered, &CallError{Fate: carry.Answered, Sends: int(c.sends.Load()) + 1, Class: ErrTooLarge, Cause: err})
		}
	}
	return &FramingError{err}
}

// survives says whether the session goes on after a panic: one in the code of a command costs that
// command, and the connection when the others have their replies; one in OnPush costs nothing.
func (r *reader) survives(err error) bool {
	p, ok := err.(*panics.Error)
	if !ok {
		return false
	}
	if r.running == "" {
		r.s.e.fault(p)
		return false
	}
	at := r.running
	p.Boundary, r.running = at, ""
	r.s.e.caught(p)
	if c := r.at; c != nil {
		r.abandon(c, p)
		r.s.e.change(func() { r.s.retireLocked(reasonRetire, p) })
		return true
	}
	return at == "OnPush"
}

// abandon settles the call whose own code has failed on its reply. Nobody knows what that said, so
// it breaks a Stream.
func (r *reader) abandon(c *call, p *panics.Error) {
	if r.have > 0 {
		r.past(c)
	}
	r.gap(c)
	fate := carry.Answered
	if c.maybe { // and this may have been a refusal
		fate = carry.MaybeExecuted
	}
	r.settle(c, fate, &CallError{Fate: fate, Sends: int(c.sends.Load()) + 1, Cause: p})
}
