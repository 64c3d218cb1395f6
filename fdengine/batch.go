package fdengine

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/fdengine/fullduplex/internal/attempt"
)

// DoBatch pipelines cmds in order, waits for all of them and returns the first error. That error
// matches [ErrNotSent] only if no command was sent; see [BatchError]. ctx applies as in
// [Engine.Do].
//
// The commands are independent: a failure does not stop the others. To learn which ones failed, as
// you must before retrying any, pass an errs slice as long as cmds: errs[i] receives the result of
// cmds[i]. Otherwise errs may be nil.
func (e *Engine) DoBatch(ctx context.Context, cmds []Command, errs []error) error {
	// With this context, which only the module's own clients can make, DoBatch submits a single part
	// and returns refused commands instead of retrying them.
	if a, ok := ctx.(*attempt.Pipeline); ok {
		e.doPipeline(a, cmds, errs)
		for _, err := range errs[:a.Submitted] {
			if err != nil {
				return err
			}
		}
		return nil
	}

	if errs != nil && len(errs) != len(cmds) {
		return e.reject(notSent(nil, fmt.Errorf("fdengine: DoBatch got %d commands and %d errs", len(cmds), len(errs))))
	}

	ctx, a := stateOf(ctx)
	p := e.parts.Get().(*part)
	var first error
	anySent := false

	for len(cmds) > 0 {
		p.encode(ctx, e, cmds, errs, a, nil)
		if lent := e.admitBatch(p, e.opt.AllowCallerIO && ctx.Err() == nil); lent != nil {
			lent.serveAlone(ctx, p.entries)
		}

		results := p.errs
		p.await(ctx, e)
		for _, err := range results {
			if first == nil {
				first = err
			}
			anySent = anySent || FateOf(err) != NotSent
		}

		cmds = cmds[len(results):]
		if errs != nil {
			errs = errs[len(results):]
		} else if first != nil {
			clear(results)
		}
	}

	e.parts.Put(p)
	if anySent {
		return asPartlySent(first)
	}
	return first
}

// admitBatch offers the entries of p to the engine. mayLend and lent are as for admit.
func (e *Engine) admitBatch(p *part, mayLend bool) (lent *session) {
	e.change(func() {
		wasIdle := e.mu.pending.calls == 0
		for _, c := range p.entries {
			e.admitEntryLocked(c)
		}
		lent = e.lendLocked(mayLend && wasIdle && e.mu.pending.calls == len(p.errs))
	})
	return lent
}

// admitEntryLocked offers a call or run of a batch to the engine, or counts it as rejected.
func (e *Engine) admitEntryLocked(c *call) {
	err := c.err
	if err == nil {
		err = e.admitLocked(c, true)
	}
	if err != nil {
		c.rejected(err)
		e.countRejected(c)
	}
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
		whole.Class = one.Class
		whole.Cause = one.Cause
		whole.Refusal = one.Refusal
	}
	return whole
}
