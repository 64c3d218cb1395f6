package fdengine

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/valyala/bytebufferpool"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/panics"
)

// The state of a call. Every move is one compare-and-swap, so a call has one owner at a time, and
// one end:
//
//	queued -> sent -> deciding -> settled      the reader takes its reply, then its outcome is decided
//	   |        '--> ghost                     its caller left: the reply is dropped
//	   '--> withdrawn                          its caller left before the write: it is never sent
//
// A cut moves sent back to queued. A refusal that may go again moves deciding back to queued.
const (
	queued    uint32 = iota // waits for room, or to be written
	sent                    // is being written, or in flight
	deciding                // somebody has taken it to give it its outcome
	settled                 // has its outcome, and the engine has let go of it: it may be used again
	withdrawn               // has its outcome, but still lies in the queue: left to the garbage collector
	orphaned                // has its outcome, but its reply is still to come: likewise
)

// call is one command from submit to outcome. What the submitter sets is constant until the outcome;
// the history of the sends belongs to whoever holds the call: writer, reader or lock. A million of them
// may be under way and each moves between CPUs, so it is three cache lines: a plain command that
// succeeds writes only the first two.
type call struct {
	state  atomic.Uint32
	sends  atomic.Int32 // that left this process; atomic because a caller who leaves reads it
	parked atomic.Bool  // its caller waits at ready; see wake.go

	// The history of its sends.
	charged int32 // sends that count against the budget
	maybe   bool  // a send may have run

	// Set by the submitter.
	hasVerdicter bool // cmd is a Verdicter
	noSession    bool // there was no connection when it was submitted
	counted      bool // it was accepted, and is no idle ping; guarded by the engine's lock
	tail         int32
	engine       *Engine // where it is accounted for; the one that it moved to
	cmd          Command
	done         Completion    // nil for Do and DoBatch, which wait at ready
	ready        chan struct{} // cap 1. A signal may be stale, so the waiter checks the state
	spec         compactSpec
	request      []byte // encoded; in the call's own memory, unless borrowed is set
	payload      string // of a Splitter; it belongs before the last tail bytes of request

	err      error
	borrowed *bytebufferpool.ByteBuffer
	stream   *Stream
	section  *section // of the stream, since the queue took c
	deadline int64    // 0 = never
	*details          // nil until the call is observed, is refused or waits for room
}

// details is the part of a call that only an Observer, a refusal or a blocked Submit needs.
type details struct {
	start int64
	name  string

	waiter *waiter // where its submitter waits for room; guarded by the engine's lock

	refusedAt int64          // for the first time; 0 = never
	prefix    redirectPrefix // what the last redirect put before the request
	refusals  uint8          // after which it paused; capped, to bound the backoff
	moved     bool           // to another engine
}

func (c *call) needDetails() {
	if c.details == nil {
		c.details = new(details)
	}
}

func (c *call) hasMoved() bool { return c.details != nil && c.moved }

// compactSpec is the compact form of a valid Spec, with the engine's defaults.
type compactSpec struct {
	Class                    carry.Class
	Opaque, Atomic, FailFast bool
	Budget                   int32
	Frames, Skip             int32
	Preamble                 int32 // leading bytes that have no effect, less than the call's size
}

// size is the length of the request on the wire.
func (c *call) size() int { return len(c.request) + len(c.payload) }

// redirectPrefix is what a redirect put before a request.
type redirectPrefix struct{ bytes, frames int32 }

// reset makes a settled call ready for its next use.
func (c *call) reset() {
	c.returnBuffer()
	c.cmd, c.done = nil, nil
	if c.payload != "" {
		c.payload, c.tail = "", 0
	}
	c.charged, c.counted, c.maybe = 0, false, false
	if c.err != nil || c.stream != nil || c.deadline != 0 {
		c.err, c.stream, c.section, c.deadline = nil, nil, nil, 0
	}
	if c.details != nil {
		*c.details = details{}
	}
	if c.sends.Load() != 0 {
		c.sends.Store(0)
	}
	c.state.Store(queued)
}

var (
	errNoCommand = errors.New("fdengine: the command is nil")
	errEmpty     = errors.New("fdengine: the encoded request is empty")
)

// prepare runs the caller's side of a command: ctx, gate, spec and encoder. Nothing is queued; its
// errors have the fate NotSent.
func (e *Engine) prepare(ctx context.Context, c *call, cmd Command) error {
	if cmd == nil {
		return notSent(nil, errNoCommand)
	}
	if ctx.Done() != nil && ctx.Err() != nil {
		return notSent(nil, ctx.Err())
	}
	if c.done == nil && e.blocksReader() || e.dispatcher.inSubmitAll.Load() && currentDispatcher() == e.dispatcher {
		return notSent(ErrReentrant, nil)
	}
	if e.opt.Gate != nil && c.done != (pingCompletion{}) {
		if err := panics.Catch("Gate", func() error { return e.opt.Gate(ctx, cmd) }); err != nil {
			return notSent(nil, err)
		}
	}
	c.engine, c.cmd = e, cmd
	var spec Spec
	err := panics.Catch("AppendRequest", func() error { return c.encode(&spec) })
	switch {
	case err != nil:
		return notSent(nil, err)
	case c.size() == 0:
		return notSent(nil, errEmpty)
	case c.size() > e.opt.MaxRequest:
		return notSent(ErrTooLarge, fmt.Errorf("request of %d bytes, limit %d", c.size(), e.opt.MaxRequest))
	}
	if err := spec.complete(&e.opt); err != nil {
		return notSent(nil, err)
	}
	t := &c.spec
	t.Class, t.Opaque, t.Atomic, t.FailFast = spec.Class, spec.Opaque, spec.Atomic, spec.FailFast
	t.Budget, t.Frames, t.Skip = int32(spec.Budget), int32(spec.Frames), int32(spec.Skip)
	if spec.Timeout > 0 {
		c.tightenDeadline(time.Duration(e.now()) + min(spec.Timeout, maxDuration))
	}
	if e.opt.Observer != nil {
		c.start = e.now()
	}
	return nil
}

// maxDuration is a time that never comes: a later one is none, so that no sum of times overflows.
const maxDuration = 100 * 365 * 24 * time.Hour

// tightenDeadline makes c end at that time of the engine's clock, unless it ends earlier.
func (c *call) tightenDeadline(at time.Duration) {
	if at < maxDuration && (c.deadline == 0 || int64(at) < c.deadline) {
		c.deadline = max(int64(at)+1, 1)
	}
}

func (c *call) encode(spec *Spec) error {
	if s, ok := c.cmd.(Speccer); ok {
		*spec = s.Spec()
	}
	_, c.hasVerdicter = c.cmd.(Verdicter)
	if c.engine.opt.Observer != nil {
		c.needDetails()
		c.name = NameOf(c.cmd)
	}
	if err := c.appendRequest(); err != nil {
		return err
	}
	c.spec.Preamble = int32(c.preamble(spec))
	return nil
}

// preamble returns how many bytes of the encoded request can be written without any effect.
func (c *call) preamble(spec *Spec) int {
	if p, ok := c.cmd.(Preambler); ok {
		return min(max(p.Preamble(c.request), 0), c.size()-1)
	}
	if spec.Frames > 1 {
		return 0
	}
	return c.size() - 1
}

// sentAfter classifies a send of c of which the kernel accepted n bytes.
func (c *call) sentAfter(n int) carry.Sent {
	switch {
	case n == 0:
		return carry.None
	case n <= int(c.spec.Preamble):
		return carry.Part
	}
	return carry.Whole
}

// appendTo runs the command's encoder.
func (c *call) appendTo(dst []byte) ([]byte, error) {
	if s, ok := c.cmd.(Splitter); ok && !c.needsWholeRequest() {
		if request, at, payload := s.AppendSplit(c.cmd, dst); payload != "" {
			c.payload, c.tail = payload, int32(len(request[at:]))
			return request, nil
		}
	}
	return c.cmd.AppendRequest(dst)
}

// needsWholeRequest reports whether user code will read the request, which must then be in one piece.
func (c *call) needsWholeRequest() bool {
	_, declares := c.cmd.(Preambler)
	return declares || c.engine.opt.OnReply != nil
}

// complete checks s and fills in the defaults.
func (s *Spec) complete(o *Options) error {
	if s.Frames == 0 {
		s.Frames = 1
	}
	if s.Budget == 0 {
		s.Budget = o.Budget
	}
	s.Budget = min(max(s.Budget, 0), maxCount)
	switch {
	case s.Frames < 0 || s.Frames > maxFrames:
		return fmt.Errorf("fdengine: Spec.Frames is %d, must be 0 to %d", s.Frames, maxFrames)
	case s.Skip < 0 || s.Skip >= s.Frames:
		return fmt.Errorf("fdengine: Spec.Skip is %d, must be less than the %d frames", s.Skip, s.Frames)
	case s.Class > carry.Replay:
		return fmt.Errorf("fdengine: Spec.Class is %d, must be NoRetry or Replay", s.Class)
	}
	return nil
}

// cancel ends a call for its caller, who gives his reason. ok false: somebody has taken it to decide
// its outcome; the caller is told when there is one, or when it is queued again after all.
func (c *call) cancel(cause error) (err *CallError, ok bool) {
	for {
		switch c.state.Load() {
		case queued:
			if c.state.CompareAndSwap(queued, withdrawn) {
				return &CallError{Fate: c.fate(), Sends: int(c.sends.Load()), Cause: cause}, true
			}
		case sent:
			if c.state.CompareAndSwap(sent, orphaned) {
				return &CallError{Fate: carry.MaybeExecuted, Sends: int(c.sends.Load()) + 1, Cause: cause}, true
			}
		default:
			return nil, false
		}
	}
}

// fate is what can be said of a call that ends while nothing of it is in flight.
func (c *call) fate() carry.Fate {
	if c.maybe {
		return carry.MaybeExecuted
	}
	return carry.NotSent
}

// onLastSend says whether the next send is the last one that the budget allows.
func (c *call) onLastSend() bool { return c.charged > 0 && c.charged >= c.spec.Budget }

// signal puts a word into a channel that has room for one, if there is such a channel.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
