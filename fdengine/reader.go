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
	done  chan struct{}

	progress atomic.Uint64 // frames looked at; the sweeper reads it

	borrowed *bytebufferpool.ByteBuffer // holds buf

	buf         []byte
	r, w        int // unread bytes
	unsolicited int // bytes from r on that came when nothing was in flight: a reply that begins there is nobody's

	calls []*call // the batch that is being answered
	next  int     // of calls, the oldest one without an answer

	// The reply of that one so far: its frames lie one behind the other from r on.
	frames, replyLen, skip int            // how many, their bytes, and the bytes that are not for the command
	refusals               []refusedFrame // the refusals among them

	current  *call  // taken, and its own code may be running
	boundary string // user code: the border that it is behind

	refusedHere bool // the server has refused commands on this connection: what it answers now ends no outage

	out         outcomes // of the replies of one read
	answered    load     // answered in one read
	goodReplies int      // of them, real answers
}

func newReader(s *session, proto Protocol) *reader {
	r := &reader{s: s, proto: proto, done: make(chan struct{}), out: outcomes{e: s.e}}
	r.resize(max(readBuffer, 2*len(s.conn.Unread)))
	r.w = copy(r.buf, s.conn.Unread) // what the handshake read too much
	s.conn.Unread = nil
	r.unsolicited = r.w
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
	errSurplus    = &FramingError{errors.New("unsolicited reply from server")}
	errFatalReply = errors.New("fdengine: connection closed after a fatal reply")
	errRefused    = errors.New("fdengine: reconnecting because the server refused a command")
)

// run reads until the connection dies, or the read is interrupted because it is given back.
func (r *reader) run() {
	defer close(r.done)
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
			if isTimeout(err) && r.s.interrupted.Load() {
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
	defer r.s.endDelivery(r) // also when user code ends this goroutine
	for {
		err := panics.Guard("reader", func(p *panics.Error) { r.recoverFrom(p) }, r.answer)
		if err == nil || !r.recoverFrom(err) {
			return err
		}
	}
}

// answer takes frames off the buffer until it needs more bytes.
func (r *reader) answer() error {
	for r.r+r.replyLen < r.w {
		r.progress.Add(1)
		rest := r.buf[r.r+r.replyLen : r.w]
		r.boundary = "Next"
		n, need, kind, err := r.proto.Next(rest)
		r.boundary = ""
		limit := r.s.e.opt.MaxReply
		switch {
		case err != nil:
			return &FramingError{err}
		case n < 0 || n > len(rest):
			return &FramingError{fmt.Errorf("Protocol.Next returned a frame of %d bytes from a buffer of %d", n, len(rest))}
		case r.replyLen+max(n, need) > limit:
			return r.tooLarge(kind, r.replyLen+max(n, need))
		case n == 0:
			if r.replyLen == 0 && r.head() == nil {
				r.unsolicited = r.w - r.r
			}
			return nil
		case kind == KindPush:
			r.push(rest[:n])
			continue
		}
		c := r.head()
		if c == nil || r.unsolicited > 0 {
			return errSurplus
		}
		if kind == KindRefusal {
			r.refusals = append(r.refusals, refusedFrame{r.frames, r.replyLen, r.replyLen + n})
		}
		r.frames++
		r.replyLen += n
		if r.frames == int(c.spec.Skip) {
			r.skip = r.replyLen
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
		r.calls, r.next = r.s.nextBatch(r.calls), 0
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
		copy(r.buf[r.r+n:], r.buf[r.r:r.r+r.replyLen])
		r.r += n
		r.unsolicited = max(r.unsolicited-n, 0)
	}()
	if f := r.s.e.opt.OnPush; f != nil {
		r.boundary = "OnPush"
		r.s.e.checkReentry.Store(true)
		f(frame)
		r.s.e.checkReentry.Store(false)
		r.boundary = ""
	}
}

// reply decides what becomes of the oldest call, all frames of whose reply are here. Whoever has
// left it is not told; its verdict still counts for the connection.
func (r *reader) reply(c *call) error {
	if f := r.s.e.opt.OnReply; f != nil {
		r.boundary = "OnReply"
		f(c.request)
		r.boundary = ""
	}
	frames := r.buf[r.r : r.r+r.replyLen]
	refused := len(r.refusals) > 0
	var v Verdict
	partly := false
	if refused {
		v, partly = r.judgeRefusals(c, frames)
	}
	owned := c.state.CompareAndSwap(sent, deciding)
	if owned {
		r.current = c
		if c.hasVerdicter {
			r.boundary = "Verdict of the command"
			byProtocol := v
			if v = c.cmd.(Verdicter).Verdict(frames, c.maybe); v.Then == Reroute && byProtocol.Then == Reroute {
				v.Hint = byProtocol.Hint
			}
			r.boundary = ""
		}
	}
	if c.spec.Opaque && v.Ran == RanNo { // perhaps the word of user code, which knows nothing of the connection
		v.Conn = Keep
	}
	if partly {
		v.Ran = RanMaybe
	}
	reply := Reply{Frame: frames[r.skip:], Sends: int(c.sends.Load()) + 1, Maybe: c.maybe}
	r.advance(c)
	switch {
	case v.Then == Deliver:
		if !r.refusedHere {
			r.goodReplies++
		}
	case owned && r.retry(c, &v):
		owned = false
	default:
		r.breakStream(c)
	}
	if owned {
		r.decode(c, reply, refused)
	}
	return r.applyConnVerdict(v, frames)
}

// decode gives c its answer.
func (r *reader) decode(c *call, reply Reply, refused bool) {
	r.boundary = "DecodeReply"
	fate, err := carry.Answered, c.cmd.DecodeReply(reply)
	if err != nil {
		err = answerError(err, refused, reply.Maybe, reply.Sends)
		fate = FateOf(err)
	}
	r.boundary = ""
	r.settle(c, fate, err)
}

// breakStream breaks the Stream of c, if it is in one: c was refused, or its answer is unknown.
func (r *reader) breakStream(c *call) {
	if c.stream != nil {
		r.s.e.change(func() { r.s.e.breakStreamLocked(c) })
	}
}

// advance moves behind the reply of c, before user code can keep the reader from it: nothing is
// answered twice.
func (r *reader) advance(c *call) {
	r.next++
	r.r += r.replyLen
	r.frames, r.replyLen, r.skip, r.refusals = 0, 0, 0, r.refusals[:0]
	r.answered.add(c)
}

func (r *reader) settle(c *call, fate carry.Fate, err error) {
	r.current = nil
	r.out.settle(c, settled, fate, err)
}

// applyConnVerdict does what a verdict says about the connection.
func (r *reader) applyConnVerdict(v Verdict, frames []byte) error {
	if v.Conn == Keep {
		return nil
	}
	cause := v.Err
	if cause == nil {
		cause = fmt.Errorf("%.100q", frames)
	}
	if v.Conn == Cut {
		return fmt.Errorf("%w: %w", errFatalReply, cause)
	}
	r.refusedHere = r.refusedHere || v.Then != Deliver
	r.s.e.change(func() { r.s.retireLocked(reasonRetire, fmt.Errorf("%w: %w", errRefused, cause)) })
	return nil
}

// tooLarge ends the session over a frame beyond MaxReply. The command that it answers has its
// answer, and is not sent again.
func (r *reader) tooLarge(kind Kind, size int) error {
	err := fmt.Errorf("frame of at least %d bytes, limit %d", size, r.s.e.opt.MaxReply)
	if c := r.head(); c != nil && r.unsolicited == 0 && kind != KindPush {
		owned := c.state.CompareAndSwap(sent, deciding)
		r.advance(c)
		if owned {
			r.settle(c, carry.Answered, &CallError{Fate: carry.Answered, Sends: int(c.sends.Load()) + 1, Class: ErrTooLarge, Cause: err})
		}
	}
	return &FramingError{err}
}

// recoverFrom says whether the session goes on after a panic: one in the code of a command costs that
// command, and the connection when the others have their replies; one in OnPush costs nothing.
func (r *reader) recoverFrom(err error) bool {
	p, ok := err.(*panics.Error)
	if !ok {
		return false
	}
	if r.boundary == "" {
		r.s.e.fault(p)
		return false
	}
	boundary := r.boundary
	p.Boundary, r.boundary = boundary, ""
	r.s.e.recordPanic(p)
	if c := r.current; c != nil {
		r.settlePanicked(c, p)
		r.s.e.change(func() { r.s.retireLocked(reasonRetire, p) })
		return true
	}
	return boundary == "OnPush"
}

// settlePanicked settles the call whose own code has failed on its reply. Nobody knows what that said, so
// it breaks a Stream.
func (r *reader) settlePanicked(c *call, p *panics.Error) {
	if r.replyLen > 0 {
		r.advance(c)
	}
	r.breakStream(c)
	fate := carry.Answered
	if c.maybe { // and this may have been a refusal
		fate = carry.MaybeExecuted
	}
	r.settle(c, fate, &CallError{Fate: fate, Sends: int(c.sends.Load()) + 1, Cause: p})
}
