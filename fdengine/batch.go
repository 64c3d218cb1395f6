package fdengine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/fdengine/fullduplex/internal/attempt"
)

// DoBatch sends its commands in parts of at most this size, each after the previous part has
// completed, so that a large batch neither starves other callers nor takes all queue capacity.
const (
	partCommands = 8192
	partBytes    = 8 << 20
)

// DoBatch pipelines cmds in order, waits for all of them and returns the first error. That error
// matches [ErrNotSent] only if no command was sent; see [BatchError]. ctx applies as in
// [Engine.Do].
//
// The commands are independent: a failure does not stop the others. To learn which ones failed, as
// you must before retrying any, pass an errs slice as long as cmds: errs[i] receives the result of
// cmds[i]. Otherwise errs may be nil.
func (e *Engine) DoBatch(ctx context.Context, cmds []Command, errs []error) error {
	if errs != nil && len(errs) != len(cmds) {
		return e.reject(notSent(nil, fmt.Errorf("fdengine: DoBatch got %d commands and %d errs", len(cmds), len(errs))))
	}
	if a, ok := ctx.(*attempt.Pipeline); ok {
		return e.doPipeline(a, cmds, errs)
	}
	ctx, a := stateOf(ctx)
	p := e.parts.Get().(*part)
	var first error
	anySent := false
	for n := 0; n < len(cmds); {
		calls := e.beginPart(ctx, p, cmds[n:], a)
		var err error
		// Wait for the last call first, so that one wakeup usually covers the whole part.
		for i := len(calls) - 1; i >= 0; i-- {
			reusable, one := e.await(ctx, calls[i])
			if reusable {
				calls[i].reset()
			} else {
				calls[i] = e.newAwaitedCall()
			}
			if one != nil {
				err = one
			}
			anySent = anySent || FateOf(one) != NotSent
			if errs != nil {
				errs[n+i] = one
			}
		}
		if first == nil {
			first = err
		}
		n += len(calls)
		p.trim(e, len(calls))
	}
	e.parts.Put(p)
	if anySent {
		return asPartlySent(first)
	}
	return first
}

// BatchError returns the first non-nil error in errs, which are the results of a batch's commands.
//
// The error matches [ErrNotSent] only if no command was sent, so that the whole batch is safe to
// resend. For example, if one command succeeded and the next was not sent, BatchError returns the
// second command's error, changed to match [ErrMaybeExecuted] instead.
func BatchError(errs ...error) error {
	first := cmp.Or(errs...)
	if first != nil && slices.ContainsFunc(errs, func(err error) bool { return FateOf(err) != NotSent }) {
		return asPartlySent(first)
	}
	return first
}

// asPartlySent turns the error of one command into the error of a batch that was partly sent. Such
// a batch is not safe to resend, so the fate NotSent becomes MaybeExecuted. Any other error, or
// nil, is returned unchanged.
func asPartlySent(err error) error {
	if FateOf(err) != NotSent {
		return err
	}
	whole := &CallError{Fate: MaybeExecuted, Cause: err}
	if one, ok := err.(*CallError); ok {
		whole.Class, whole.Cause = one.Class, one.Cause
	}
	if errors.Is(whole.Cause, ErrNotSent) {
		whole.Cause = withoutNotSent{whole.Cause}
	}
	return whole
}

// withoutNotSent hides ErrNotSent from errors.Is, and leaves all other matches intact. The error of
// a partly sent batch needs that, or the caller would think it safe to resend the whole batch.
type withoutNotSent struct{ error }

func (e withoutNotSent) Is(target error) bool {
	return target != ErrNotSent && errors.Is(e.error, target)
}
func (e withoutNotSent) As(target any) bool { return errors.As(e.error, target) }

// part is one chunk of a batch; DoBatch submits a large batch a chunk at a time. It holds one call
// struct, the state of a pending command, per command in the chunk. A part is reused together with
// its calls, which saves two sync.Pool operations per command.
type part struct {
	calls   []*call
	section section // of the calls, if they are a pipeline
}

// callAt returns the call for command i of the chunk. The earlier ones must exist.
func (p *part) callAt(e *Engine, i int) *call {
	if i == len(p.calls) {
		p.calls = append(p.calls, e.newAwaitedCall())
	}
	return p.calls[i]
}

// trim keeps the first n of the call structs that DoBatch reuses, and recycles the rest, so that
// small batches do not pin the memory of an earlier, large one.
func (p *part) trim(e *Engine, n int) {
	for _, c := range p.calls[n:] {
		e.calls.Put(c)
	}
	p.calls = slices.Delete(p.calls, n, len(p.calls))
}

// beginPart submits the next chunk of a batch: the leading commands of cmds, until there are
// partCommands of them or their size reaches partBytes. It returns a call for each command in the
// chunk, reusing the structs in p. If a command is rejected, its call is already finished and holds
// the error.
func (e *Engine) beginPart(ctx context.Context, p *part, cmds []Command, a *attempt.State) []*call {
	n := 0
	for size := 0; n < min(len(cmds), partCommands) && size < partBytes; n++ {
		c := p.callAt(e, n)
		if err := e.prepare(ctx, c, cmds[n], a); err != nil {
			c.rejected(e.reject(err))
		}
		size += c.size()
	}
	calls := p.calls[:n]
	e.change(func() {
		for _, c := range calls {
			if c.state.Load() != queued {
				continue
			}
			if err := e.admitLocked(c, true); err != nil {
				c.rejected(e.reject(err))
			}
		}
	})
	return calls
}

// rejected marks c as finished with the error err. c must never have been queued.
func (c *call) rejected(err error) {
	c.err = err
	c.state.Store(settled)
}
