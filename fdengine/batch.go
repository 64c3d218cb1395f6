package fdengine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
)

// DoBatch sends its commands in parts of at most this size, each after the previous part has
// completed, so that a large batch neither starves other callers nor takes all queue capacity.
const (
	partCommands = 8192
	partBytes    = 8 << 20
)

// DoBatch pipelines cmds in order, waits for all of them and returns the first error. errs is nil
// or as long as cmds; errs[i] receives the result of cmds[i]. ctx applies as in [Engine.Do]. The
// returned error is [NotSent] only if no command was sent; see [BatchError].
//
// The commands are independent: a failure does not stop the others. Check errs before retrying any
// of them.
func (e *Engine) DoBatch(ctx context.Context, cmds []Command, errs []error) error {
	if errs != nil && len(errs) != len(cmds) {
		return e.reject(notSent(nil, fmt.Errorf("fdengine: DoBatch got %d commands and %d errs", len(cmds), len(errs))))
	}
	p := e.parts.Get().(*part)
	var first error
	anySent := false
	for n := 0; n < len(cmds); {
		calls := e.beginPart(ctx, p, cmds[n:])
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

// BatchError returns the error of a batch whose commands had the given results: the first that is
// not nil. If that one is [NotSent] but another command was sent, the result has the same class and
// cause with the fate [MaybeExecuted], because a caller may resend a whole batch that is NotSent.
func BatchError(errs ...error) error {
	first := cmp.Or(errs...)
	if first != nil && slices.ContainsFunc(errs, func(err error) bool { return FateOf(err) != NotSent }) {
		return asPartlySent(first)
	}
	return first
}

// asPartlySent changes the fate of err from NotSent to MaybeExecuted, for a batch of which another
// command was sent. It returns any other error, or nil, unchanged.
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

// withoutNotSent wraps an error, and matches every target that the error matches except ErrNotSent.
type withoutNotSent struct{ error }

func (e withoutNotSent) Is(target error) bool {
	return target != ErrNotSent && errors.Is(e.error, target)
}
func (e withoutNotSent) As(target any) bool { return errors.As(e.error, target) }

// part holds the calls for one part of a DoBatch. They are kept for the next batch, which saves two
// sync.Pool operations per command.
type part struct{ calls []*call }

// trim returns all but the first n calls to the pool, so that small batches do not pin the memory
// of a large one.
func (p *part) trim(e *Engine, n int) {
	for _, c := range p.calls[n:] {
		e.calls.Put(c)
	}
	p.calls = slices.Delete(p.calls, n, len(p.calls))
}

// beginPart submits the leading commands of cmds, up to partCommands and partBytes, and returns
// their calls. A rejected command's call is already settled with its error.
func (e *Engine) beginPart(ctx context.Context, p *part, cmds []Command) []*call {
	n := 0
	for size := 0; n < min(len(cmds), partCommands) && size < partBytes; n++ {
		if n == len(p.calls) {
			p.calls = append(p.calls, e.newAwaitedCall())
		}
		c := p.calls[n]
		if err := e.prepare(ctx, c, cmds[n]); err != nil {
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

// rejected settles c, which was never queued, with err.
func (c *call) rejected(err error) {
	c.err = err
	c.state.Store(settled)
}
