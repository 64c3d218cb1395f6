package fdengine

import (
	"context"
	"iter"
)

// submitAllWindow bounds what SubmitAll has under way.
const submitAllWindow = 4096

// SubmitAll submits the commands of in to s and yields each with its outcome, in the order of in.
// At most 4,096 are under way, so memory is bounded whatever the length of in. When a submit fails
// (ctx ended, engine closed) its error is that command's outcome and the rest is tried all the
// same. Breaking out of the loop leaves what is under way to the engine.
func SubmitAll[C Command](ctx context.Context, s Submitter, in iter.Seq[C]) iter.Seq2[C, error] {
	return func(yield func(C, error) bool) {
		var pending []*outcome[C] // submitted and not yielded, oldest first
		next := func() bool {
			o := pending[0]
			pending = pending[1:]
			return yield(o.cmd, <-o.err)
		}
		self := currentDispatcher()
		for cmd := range in {
			o := &outcome[C]{cmd, make(chan error, 1)}
			if err := self.submitAwaited(ctx, s, cmd, o); err != nil {
				o.err <- err
			}
			pending = append(pending, o)
			for len(pending) > 0 && (len(pending) == submitAllWindow || len(pending[0].err) > 0) {
				if !next() {
					return
				}
			}
		}
		for len(pending) > 0 {
			if !next() {
				return
			}
		}
	}
}

// submitAwaited submits a command whose completion the caller will wait for. If the caller is a
// callback of t, which may be nil, the engine of t rejects it.
func (t *dispatcher) submitAwaited(ctx context.Context, s Submitter, cmd Command, done Completion) error {
	if t != nil {
		t.inSubmitAll.Store(true)
		defer t.inSubmitAll.Store(false)
	}
	return s.Submit(ctx, cmd, done)
}

// outcome is one command under way in SubmitAll.
type outcome[C Command] struct {
	cmd C
	err chan error // cap 1
}

// Complete implements Completion.
func (o *outcome[C]) Complete(_ Command, err error) { o.err <- err }
