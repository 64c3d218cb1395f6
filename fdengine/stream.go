package fdengine

import (
	"context"
	"sync"

	"github.com/fdengine/fullduplex/panics"
)

// Stream is an ordered sequence of commands that stops at a gap. If a command fails without a
// reply, or is refused (see [Verdict]), those not yet written fail with [ErrStreamBroken] until
// [Stream.Reset]. A command that is canceled before it is sent, or rejected at submission, does not
// break the stream.
//
// A Stream uses one engine at a time. It is safe for concurrent use; commands are ordered as they
// enter the queue.
type Stream struct {
	pick  func(context.Context, Command) (*Engine, error)               // nil: it stays on its engine
	trace func(context.Context, Command) (context.Context, func(error)) // nil: not traced

	mu struct {
		sync.Mutex
		e       *Engine // nil: none was picked yet
		pending int     // submitted and not settled
		closed  bool
		empty   chan struct{} // closed when open becomes 0; made by the first Flush that waits for that
	}
	section *section // the current one; guarded by the engine's lock, and changed under both
}

// section is the part of a Stream between two Resets.
type section struct {
	broken bool // guarded by the engine's lock
}

// Stream returns a new ordered series. It costs nothing while unused and needs no Close.
func (e *Engine) Stream() *Stream {
	s := &Stream{section: new(section)}
	s.mu.e = e
	return s
}

// NewStream returns an ordered series on the engine that pick names for a command. It is asked
// whenever nothing of the stream is under way; what is submitted meanwhile goes where that is. It may
// wait for what it needs to know, until ctx ends; that of TrySubmit has ended. Its error rejects the
// command.
func NewStream(pick func(ctx context.Context, cmd Command) (*Engine, error)) *Stream {
	return &Stream{pick: pick, section: new(section)}
}

// Trace makes the stream call start before each command, and end with the command's outcome. It
// must be called before the stream is used.
func (s *Stream) Trace(start func(ctx context.Context, cmd Command) (_ context.Context, end func(error))) {
	s.trace = start
}

type tracedCompletion struct {
	next Completion
	end  func(error)
}

// Complete implements Completion.
func (t tracedCompletion) Complete(cmd Command, err error) {
	defer t.next.Complete(cmd, err) // even if end panics
	t.end(err)
}

// Do is Engine.Do in the order of the stream.
func (s *Stream) Do(ctx context.Context, cmd Command) (err error) {
	if s.trace != nil {
		var end func(error)
		ctx, end = s.trace(ctx, cmd)
		defer func() { end(err) }()
	}
	e, err := s.enter(ctx, cmd)
	if err != nil {
		return err
	}
	defer s.leave()
	return e.do(ctx, cmd, s)
}

// Submit is Engine.Submit in the order of the stream.
func (s *Stream) Submit(ctx context.Context, cmd Command, done Completion) error {
	return s.submit(ctx, cmd, done, true)
}

// TrySubmit is Engine.TrySubmit in the order of the stream.
func (s *Stream) TrySubmit(cmd Command, done Completion) error {
	return s.submit(context.Background(), cmd, done, false)
}

func (s *Stream) submit(ctx context.Context, cmd Command, done Completion, wait bool) (err error) {
	if s.trace != nil && done != nil {
		var end func(error)
		ctx, end = s.trace(ctx, cmd)
		done = tracedCompletion{done, end}
		defer func() {
			if err != nil {
				end(err)
			}
		}()
	}
	pickCtx := ctx
	if !wait {
		pickCtx = canceledContext
	}
	e, err := s.enter(pickCtx, cmd)
	if err != nil {
		return err
	}
	accepted := false
	defer func() { // also when the command's own code ends this goroutine
		if !accepted {
			s.leave()
		}
	}()
	err = e.submitFor(ctx, cmd, done, s, wait)
	accepted = err == nil
	return err
}

// Flush waits until nothing of the stream is under way, or ctx ends; who keeps submitting meanwhile
// keeps it waiting. It returns ErrStreamBroken when the stream is broken then.
func (s *Stream) Flush(ctx context.Context) error {
	if e, empty := s.awaitEmpty(); empty != nil {
		if err := awaitUnless(ctx, empty, e.inCallback); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.brokenLocked() {
		return ErrStreamBroken
	}
	return nil
}

// brokenLocked says whether there is a gap in the current section.
func (s *Stream) brokenLocked() bool {
	if s.mu.e == nil {
		return false
	}
	s.mu.e.mu.Lock()
	defer s.mu.e.mu.Unlock()
	return s.section.broken
}

// awaitEmpty returns the engine, and what is closed when nothing is under way; nil when that is so now.
func (s *Stream) awaitEmpty() (*Engine, chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.pending > 0 && s.mu.empty == nil {
		s.mu.empty = make(chan struct{})
	}
	return s.mu.e, s.mu.empty
}

// Reset makes a broken stream usable again: what was under way when it broke has failed, what comes
// now starts after the gap. It returns ErrClosed when the engine takes nothing any more.
func (s *Stream) Reset() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.mu.e
	if e == nil {
		return nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.mu.stopping {
		return e.closedClassLocked()
	}
	if s.section.broken {
		s.section = new(section)
	}
	return nil
}

// Close ends the stream: later submissions return ErrClosed. It waits for nothing; use Flush before
// it.
func (s *Stream) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.closed = true
	return nil
}

// canceledContext is a ctx that has ended.
var canceledContext = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// enter counts one more command under way, and says where.
func (s *Stream) enter(ctx context.Context, cmd Command) (e *Engine, err error) {
	if s.pick != nil {
		if err = panics.Catch("pick", func() error { e, err = s.pick(ctx, cmd); return err }); err != nil {
			return nil, notSent(nil, err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if e != nil && e != s.mu.e && s.mu.pending == 0 && !s.brokenLocked() {
		s.mu.e, s.section = e, new(section) // nobody else looks at it: nothing is under way
	}
	if s.mu.closed {
		return nil, s.mu.e.reject(notSent(ErrClosed, nil))
	}
	s.mu.pending++
	return s.mu.e, nil
}

// leave counts one out.
func (s *Stream) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.pending--; s.mu.pending == 0 && s.mu.empty != nil {
		close(s.mu.empty)
		s.mu.empty = nil
	}
}

// breakStreamLocked breaks the Stream of c, if it is in one, since c is a gap in it: nothing of it that
// waits is sent. Whoever finds a gap calls this, in a change, which ends what waits before anything
// else can be written: once for all Streams, since there may be as many as calls.
func (e *Engine) breakStreamLocked(c *call) {
	s := c.section
	if s == nil || s.broken {
		return
	}
	s.broken = true
	e.mu.streamBroke = !e.mu.closed // else all of it is ended by that
}
