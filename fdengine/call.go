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
	ghost                   // has its outcome, but its reply is still to come: likewise
)

// call is one command from submit to outcome. What the submitter sets is constant until the outcome;
// the history of the sends belongs to whoever holds the call: writer, reader or lock. A million of them
// may be under way, so the fields are in an order that wastes no memory.
type call struct {
	state atomic.Uint32
	sends atomic.Int32 // that left this process; atomic because a caller who leaves reads it

	// The outcome goes to a waiting Do or DoBatch, or to a completion.
	ready chan struct{} // cap 1. A signal may be stale, so the waiter checks the state
	done  Completion
	err   error

	// Set by the submitter.
	cmd     Command
	spec    traits
	request []byte // encoded; in the call's own memory, unless borrowed is set
	payload string // of a Splitter; it belongs before the last tail bytes of request
	tail    int32
	judges  bool // cmd is a Verdicter
	away    bool // there was no connection when it was submitted
	counted bool // it was accepted, and is no idle ping; guarded by the engine's lock

	// The history of its sends.
	maybe     bool   // a send may have run
	charged   int32  // sends that count against the budget
	refusals  uint8  // after which it paused; capped, to bound the backoff
	moved     bool   // to another engine
	asking    asking // what the last redirect put before the request
	refusedAt int64  // for the first time; 0 = never

	// Set by the submitter, and rarely needed by the writer or reader.
	home     *Engine // where it is accounted for; the one that it moved to
	borrowed *bytebufferpool.ByteBuffer
	stream   *Stream
	section  *section // of the stream, since the queue took c
	start    int64    // for an Observer, like name
	name     string
	settleBy int64  // 0 = never
	entry    *entry // where its submitter waits for room; guarded by the engine's lock
}

// traits is the compact form of a valid Spec, with the engine's defaults.
type traits struct {
	Class                    carry.Class
	Opaque, Atomic, FailFast bool
	Budget, Frames, Skip     int32
}

// size is the length of the request on the wire.
func (c *call) size() int { return len(c.request) + len(c.payload) }

// asking is what a redirect put before a request.
type asking struct{ bytes, frames int32 }

// reset makes a settled call ready for its next use.
func (c *call) reset() {
	c.returnBuffer()
	c.cmd, c.stream, c.section, c.done, c.err, c.name = nil, nil, nil, nil, nil, ""
	c.settleBy, c.refusedAt, c.charged, c.refusals, c.payload, c.tail = 0, 0, 0, 0, "", 0
	c.counted, c.maybe, c.asking = false, false, asking{}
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
	if c.done == nil && e.blocksReader() || e.teller.inSubmitAll.Load() && currentTeller() == e.teller {
		return notSent(ErrReentrant, nil)
	}
	if e.opt.Gate != nil && c.done != (pinged{}) {
		if err := panics.Catch("Gate", func() error { return e.opt.Gate(ctx, cmd) }); err != nil {
			return notSent(nil, err)
		}
	}
	c.home, c.cmd = e, cmd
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
	c.spec = traits{spec.Class, spec.Opaque, spec.Atomic, spec.FailFast, int32(spec.Budget), int32(spec.Frames), int32(spec.Skip)}
	if spec.Timeout > 0 {
		c.settleWithin(time.Duration(e.now()) + min(spec.Timeout, farAway))
	}
	if e.opt.Observer != nil {
		c.start = e.now()
	}
	return nil
}

// farAway is a time that never comes: a later one is none, so that no sum of times overflows.
const farAway = 100 * 365 * 24 * time.Hour

// settleWithin makes c end at that time of the engine's clock, unless it ends earlier.
func (c *call) settleWithin(at time.Duration) {
	if at < farAway && (c.settleBy == 0 || int64(at) < c.settleBy) {
		c.settleBy = max(int64(at)+1, 1)
	}
}

func (c *call) encode(spec *Spec) error {
	if s, ok := c.cmd.(Speccer); ok {
		*spec = s.Spec()
	}
	_, c.judges = c.cmd.(Verdicter)
	if c.home.opt.Observer != nil {
		c.name = NameOf(c.cmd)
	}
	return c.appendRequest()
}

// appendTo runs the command's encoder.
func (c *call) appendTo(dst []byte) ([]byte, error) {
	if s, ok := c.cmd.(Splitter); ok && c.home.opt.OnReply == nil { // OnReply needs the request in one piece
		if request, at, payload := s.AppendSplit(c.cmd, dst); payload != "" {
			c.payload, c.tail = payload, int32(len(request[at:]))
			return request, nil
		}
	}
	return c.cmd.AppendRequest(dst)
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

// leave ends a call for its caller, who gives his reason. ok false: somebody has taken it to decide
// its outcome; the caller is told when there is one, or when it is queued again after all.
func (c *call) leave(cause error) (err *CallError, ok bool) {
	for {
		switch c.state.Load() {
		case queued:
			if c.state.CompareAndSwap(queued, withdrawn) {
				return &CallError{Fate: c.fate(), Sends: int(c.sends.Load()), Cause: cause}, true
			}
		case sent:
			if c.state.CompareAndSwap(sent, ghost) {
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
