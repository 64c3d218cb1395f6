package fdengine

import (
	"context"
	"fmt"
)

// A batch is sent in parts, each when the one before was answered, so that it neither starves others
// nor holds more than their room.
const (
	partCommands = 8192
	partBytes    = 8 << 20
)

// DoBatch sends cmds in order, as one caller would, and waits for all of them; errs[i] is the
// outcome of cmds[i] (errs has the length of cmds, or is nil). Each command stands alone: one
// failure touches no other. ctx as in Do. The error is the first of errs that is not nil.
func (e *Engine) DoBatch(ctx context.Context, cmds []Command, errs []error) error {
	if errs != nil && len(errs) != len(cmds) {
		return e.reject(notSent(nil, fmt.Errorf("fdengine: DoBatch got %d commands and %d errs", len(cmds), len(errs))))
	}
	part := e.parts.Get().(*[]*call)
	defer e.parts.Put(part)
	var first error
	for n := 0; n < len(cmds); n += len(*part) {
		*part = e.beginPart(ctx, (*part)[:0], cmds[n:])
		var err error
		for i := len(*part) - 1; i >= 0; i-- { // the last one first: that is one wake for all
			one := e.await(ctx, (*part)[i])
			if one != nil {
				err = one
			}
			if errs != nil {
				errs[n+i] = one
			}
		}
		if first == nil {
			first = err
		}
		clear(*part)
	}
	return first
}

// beginPart submits as many of cmds as make a part. What cannot be sent has its outcome.
func (e *Engine) beginPart(ctx context.Context, calls []*call, cmds []Command) []*call {
	for size := 0; len(calls) < min(len(cmds), partCommands) && size < partBytes; {
		c := e.awaited()
		if err := e.prepare(ctx, c, cmds[len(calls)]); err != nil {
			c.rejected(e.reject(err))
		}
		size += c.size()
		calls = append(calls, c)
	}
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
	signal(c.ready)
}
