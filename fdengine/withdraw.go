package fdengine

import "context"

// Withdraw ends a submitted command as cancelling its context ends a Do: it is not sent from now on,
// and its completion gets an error that matches context.Canceled. A command whose reply is being
// handled is unaffected. cmd must be a pointer. The cost is linear in the unsettled commands.
func (e *Engine) Withdraw(cmd Command) {
	e.change(func() {
		e.failUnsentLocked(nil, context.Canceled, func(c *call) bool { return c.cmd == cmd })
		e.pruneLocked()
		if s := e.mu.sess; s != nil {
			s.eachInFlightLocked(func(c *call) {
				if c.cmd == cmd && e.failInFlightLocked(c, nil, context.Canceled) {
					e.breakStreamLocked(c)
				}
			})
		}
	})
}
