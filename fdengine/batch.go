package fdengine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
)

// A batch is sent in parts, each when the one before was answered, so that it neither starves others
// nor holds more than their room.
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
		for i := len(calls) - 1; i >= 0; i-- { // the last one first: that is one wake for all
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

// asPartlySent returns err, which may be nil, with a fate other than NotSent.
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

// withoutNotSent matches what its error matches, except ErrNotSent.
type withoutNotSent struct{ error }

func (e withoutNotSent) Is(target error) bool {
	return target != ErrNotSent && errors.Is(e.error, target)
}
func (e withoutNotSent) As(target any) bool { return errors.As(e.error, target) }

// part keeps the calls of a batch for the next one, which saves two pool operations per command.
type part struct{ calls []*call }

// trim moves all but n calls to the pool, so that small batches do not pin the memory of a large one.
func (p *part) trim(e *Engine, n int) {
	for _, c := range p.calls[n:] {
		e.calls.Put(c)
	}
	p.calls = slices.Delete(p.calls, n, len(p.calls))
}

// beginPart submits as many of cmds as make a part. What cannot be sent has its outcome.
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

// rejected gives c, which the queue has not seen, its outcome.
func (c *call) rejected(err error) {
	c.err = err
	c.state.Store(settled)
}
