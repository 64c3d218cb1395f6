package fdengine

import (
	"context"
	"iter"
)

// allWindow bounds what SubmitAll has under way.
const allWindow = 4096

// SubmitAll submits the commands of in to s and yields each with its outcome, in the order of in.
// At most 4,096 are under way, so memory is bounded whatever the length of in. When a submit fails
// (ctx ended, engine closed) its error is that command's outcome and the rest is tried all the
// same. Breaking out of the loop leaves what is under way to the engine.
func SubmitAll[C Command](ctx context.Context, s Submitter, in iter.Seq[C]) iter.Seq2[C, error] {
	return func(yield func(C, error) bool) {
		var open []*outcome[C] // submitted and not yielded, oldest first
		next := func() bool {
			o := open[0]
			open = open[1:]
			return yield(o.cmd, <-o.err)
		}
		self := currentTeller()
		for cmd := range in {
			o := &outcome[C]{cmd, make(chan error, 1)}
			if err := self.submitAwaited(ctx, s, cmd, o); err != nil {
				o.err <- err
			}
			open = append(open, o)
			for len(open) > 0 && (len(open) == allWindow || len(open[0].err) > 0) {
				if !next() {
					return
				}
			}
		}
		for len(open) > 0 {
			if !next() {
				return
			}
		}
	}
}

// submitAwaited submits a command whose completion the caller will wait for. If the caller is a
// callback of t, which may be nil, the engine of t rejects it.
func (t *teller) submitAwaited(ctx context.Context, s Submitter, cmd Command, done Completion) error {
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
