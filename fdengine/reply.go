package fdengine

import (
	"fmt"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/panics"
)

// reply handles the complete reply to c, the oldest call in flight: it delivers the reply or
// retries c. If c was canceled, the reply is discarded, but an error reply can still cause the
// connection to be closed.
func (r *reader) reply(c *call) error {
	if f := r.s.e.opt.OnReply; f != nil {
		r.boundary = "OnReply"
		f(c.request)
		r.boundary = ""
	}

	if len(r.refusals) > 0 || c.hasVerdicter {
		return r.judge(c)
	}

	frame := r.buf[r.r+r.skip : r.r+r.replyLen]
	owned := c.state.CompareAndSwap(sent, deciding)
	r.advance(c)
	if !r.refusedHere {
		r.goodReplies++
	}

	if owned {
		r.current = c
		fate, err := r.decode(c, Reply{Frame: frame, Sends: int(c.sends.Load()) + 1, Maybe: c.maybe}, answer{})
		r.settle(c, fate, err)
	}
	return nil
}

// judge is the rest of reply if the reply has an error, or c has a Verdict method.
func (r *reader) judge(c *call) error {
	var v Verdict
	partly := false
	if len(r.refusals) > 0 {
		v, partly = r.judgeRefusals(c, r.buf[r.r:r.r+r.replyLen])
	}
	return r.applyVerdict(c, v, partly)
}

// applyVerdict handles the reply to c, given the results of judgeRefusals.
func (r *reader) applyVerdict(c *call, v Verdict, partly bool) error {
	frames := r.buf[r.r : r.r+r.replyLen]
	refused := len(r.refusals) > 0
	owned := c.state.CompareAndSwap(sent, deciding)
	if owned {
		r.current = c
		if c.hasVerdicter {
			r.boundary = "Verdict of the command"
			byProtocol := v
			v = c.cmd.(Verdicter).Verdict(frames[r.prefixLen:], c.maybe)
			if v.Then == Reroute && byProtocol.Then == Reroute {
				v.Hint = byProtocol.Hint
			}
			r.boundary = ""
			if _, ok := c.cmd.(attempt.AtomicProbe); ok && !refused {
				r.s.e.change(func() { r.s.conn.NotAtomic = nil })
			}
		}
	}

	// The refusal may come from a script, and then proves nothing about the connection.
	if c.spec.Opaque && v.Ran == RanNo {
		v.Conn = Keep
	}

	v.Last = v.Last && !(c.spec.Opaque && refused)
	if v.Last {
		v.Conn = Retire
		r.last = true
	}
	if partly {
		v.Ran = RanMaybe
	}

	reply := Reply{Frame: frames[r.skip:], Sends: int(c.sends.Load()) + 1, Maybe: c.maybe}
	refusal := r.refusalIn(c, frames)
	r.advance(c)
	switch {
	case v.Then == Deliver:
		if !r.refusedHere {
			r.goodReplies++
		}
	case owned && r.retry(c, &v, reply, refusal):
		owned = false
	default:
		r.breakStream(c)
	}

	if owned {
		fate, err := r.decode(c, reply, answer{refused, v.Ran == RanNo && !c.spec.Opaque})
		r.settle(c, fate, err)
	}

	return r.applyConnVerdict(v, frames)
}

// decode passes the reply to the command's DecodeReply, and returns the outcome of c. If
// the server replied with an error, and an earlier attempt may have run, an error
// from DecodeReply is reported as MaybeExecuted.
func (r *reader) decode(c *call, reply Reply, a answer) (carry.Fate, error) {
	r.boundary = "DecodeReply"
	fate := carry.Answered
	err := c.cmd.DecodeReply(reply)
	if err != nil {
		err = answerError(err, a, reply.Maybe, reply.Sends)
		fate = FateOf(err)
	}
	r.boundary = ""

	if fate == carry.MaybeExecuted {
		r.breakStream(c)
	}
	return fate, err
}

// breakStream stops the Stream that c belongs to, if any, from sending further commands. It is
// called when the server refused c or the result of c is unknown.
func (r *reader) breakStream(c *call) {
	if c.stream != nil {
		r.s.e.change(func() { r.s.e.breakStreamLocked(c) })
	}
}

// advance moves the reader's positions past c in the batch and past its reply in the buffer. The
// reply's bytes stay valid for DecodeReply. Call advance first, so that a panic in DecodeReply
// cannot cause the reply to be handled twice.
func (r *reader) advance(c *call) {
	r.next++
	r.r += r.replyLen
	r.frames = 0
	r.replyLen = 0
	r.skip = 0
	r.prefixLen = 0
	r.refusals = r.refusals[:0]
	r.answered.add(c.load())
}

func (r *reader) settle(c *call, fate carry.Fate, err error) {
	r.current = nil
	r.out.settle(c, settled, fate, err)
}

// applyConnVerdict stops using the connection if the verdict says so. It either stops further
// writes (Retire), or returns an error that makes the reader close the connection at once (Cut).
func (r *reader) applyConnVerdict(v Verdict, frames []byte) error {
	if v.Conn == Keep {
		return nil
	}

	cause := v.cause(frames)
	if v.Conn == Cut {
		return fmt.Errorf("%w: %w", errFatalReply, cause)
	}

	why := errRefused
	if v.Last && v.Then == Deliver {
		why = errLastReply
	}

	r.refusedHere = r.refusedHere || v.Then != Deliver
	r.s.e.change(func() { r.s.retireLocked(reasonRetire, fmt.Errorf("%w: %w", why, cause)) })
	return nil
}

// cause returns the error reply that v was given for, which is in frames.
func (v *Verdict) cause(frames []byte) error {
	if v.Err != nil {
		return v.Err
	}
	return fmt.Errorf("%.100q", frames)
}

// explain adds the text of an error reply to err, which is closing the connection, if that reply
// is fatal or the server's last. A server sends one as soon as it sees that a request is too large,
// so it may arrive while the request is still being written.
func (r *reader) explain(err error, refusal []byte) error {
	var v Verdict
	panicked := r.s.e.catch("Verdict", func() error { v = r.proto.Verdict(refusal, false); return nil })
	closes := v.Conn == Cut || v.Last
	if panicked != nil || !closes {
		return err
	}

	// The reply is not wrapped, because other commands fail with this error too.
	if err == errSurplus {
		return &FramingError{fmt.Errorf("the server closed the connection: %v", v.cause(refusal))}
	}
	return fmt.Errorf("%w after the error reply: %v", err, v.cause(refusal))
}

// tooLarge handles a frame that exceeds Options.MaxReply, and returns the error with which to close
// the connection. If the frame is the reply to a call, that call fails with ErrTooLarge. It is not
// retried, since the server did answer it.
func (r *reader) tooLarge(kind Kind, size uint64) error {
	err := fmt.Errorf("frame of at least %d bytes, limit %d", size, r.s.e.opt.MaxReply)
	if c := r.head(); c != nil && r.unsolicited == 0 && kind != KindPush {
		if c.isRun() {
			r.splitBatch()
			c = r.head()
		}

		owned := c.state.CompareAndSwap(sent, deciding)
		r.advance(c)
		r.breakStream(c) // the reply may have been a refusal
		if owned {
			r.settle(c, carry.Answered, &CallError{Fate: carry.Answered, Sends: int(c.sends.Load()) + 1, Class: ErrTooLarge, Cause: err})
		}
	}
	return &FramingError{err}
}

// recoverFrom handles err if it is a recovered panic, and reports whether the reader can continue.
// It can continue only if the panic came from Options.OnPush or from user code that was handling
// one call's reply.
func (r *reader) recoverFrom(err error) bool {
	p, ok := err.(*panics.Error)
	if !ok {
		return false
	}

	// A panic in the engine's own code closes the engine.
	if r.boundary == "" {
		r.s.e.fault(p)
		return false
	}

	boundary := r.boundary
	p.Boundary = boundary
	r.boundary = ""
	r.s.e.recordPanic(p)

	// Fail the call whose reply was being handled, and write nothing more on this connection.
	if c := r.current; c != nil {
		r.settlePanicked(c, p)
		r.s.e.change(func() { r.s.retireLocked(reasonRetire, p) })
		return true
	}
	return boundary == "OnPush"
}

// settlePanicked fails c after user code panicked while handling its reply. If c belongs to a
// Stream, the Stream stops too, because it is unknown whether c succeeded.
func (r *reader) settlePanicked(c *call, p *panics.Error) {
	if c.isRun() {
		r.current = nil
		r.settleInRun(c.run, carry.Answered, &CallError{Fate: carry.Answered, Sends: 1, Cause: p})
		return
	}

	if r.replyLen > 0 {
		r.advance(c)
	}
	r.breakStream(c)

	fate := carry.Answered
	if c.maybe { // an earlier send may have run, and this reply may be a refusal
		fate = carry.MaybeExecuted
	}
	r.settle(c, fate, &CallError{Fate: fate, Sends: int(c.sends.Load()) + 1, Cause: p})
}
