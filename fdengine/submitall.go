package fdengine

import (
	"context"
	"iter"
)

// submitAllWindow limits how many commands SubmitAll submits ahead of the results that it has
// yielded to the caller.
const submitAllWindow = 4096

// SubmitAll submits the commands of in to s and yields each with its result, in the order of in. At
// most 4,096 are outstanding, so memory is bounded for any length of in. If a submission fails, for
// example because ctx is done or the engine is closed, that error is the command's result and the
// remaining commands are still submitted. Breaking out of the loop does not cancel the outstanding
// commands.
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

// submitAwaited submits cmd to s for a caller that will then block until done is called. If the
// caller is running on an engine's callback goroutine, t is that goroutine's dispatcher; otherwise
// t is nil. That engine rejects cmd with ErrReentrant, because it could never call done while its
// callback goroutine is blocked.
func (t *dispatcher) submitAwaited(ctx context.Context, s Submitter, cmd Command, done Completion) error {
	if t != nil {
		t.inSubmitAll.Store(true)
		defer t.inSubmitAll.Store(false)
	}
	return s.Submit(ctx, cmd, done)
}

// outcome is the Completion of one command of SubmitAll, and buffers its result.
type outcome[C Command] struct {
	cmd C
	err chan error // capacity 1; receives the command's result
}

// Complete implements Completion.
func (o *outcome[C]) Complete(_ Command, err error) { o.err <- err }
