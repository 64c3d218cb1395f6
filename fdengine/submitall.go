package fdengine

import (
	"context"
	"iter"
)

// submitAllWindow limits how many commands SubmitAll submits ahead of the results that it has
// yielded to the caller.
const submitAllWindow = 4096

// SubmitAll pipelines a sequence of commands, and yields each with its result in the original
// order:
//
//	for cmd, err := range fdengine.SubmitAll(ctx, engine, slices.Values(cmds)) {
//		fmt.Println(cmd, err)
//	}
//
// At most 4,096 commands are outstanding at a time, so the sequence may be of any length. If a
// command cannot be submitted, for example because ctx is done, it is yielded with that error and
// SubmitAll goes on to the next. Breaking out of the loop does not cancel outstanding commands.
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

// submitAwaited calls s.Submit for SubmitAll, which will wait for the result. It guards against a
// deadlock: a completion callback cannot wait for another completion of the same engine, so such a
// command fails with ErrReentrant. t is the dispatcher that is running the calling callback, or nil
// outside a callback.
func (t *dispatcher) submitAwaited(ctx context.Context, s Submitter, cmd Command, done Completion) error {
	if t != nil {
		// While this flag is set, the dispatcher's own engine rejects cmd with ErrReentrant.
		t.inSubmitAll.Store(true)
		defer t.inSubmitAll.Store(false)
	}
	return s.Submit(ctx, cmd, done)
}

// outcome holds the result of one command until SubmitAll yields it. It implements the Completion
// interface, through which it receives that result.
type outcome[C Command] struct {
	cmd C
	err chan error // capacity 1; receives the command's result
}

// Complete passes the command's result to the SubmitAll loop, which yields it. It never blocks.
func (o *outcome[C]) Complete(_ Command, err error) { o.err <- err }
