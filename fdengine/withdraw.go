package fdengine

import "context"

// Withdraw cancels a submitted command: it is not sent from now on, and its completion receives an
// error that matches [context.Canceled]. If the command belongs to a Stream, the Stream breaks. A
// command whose reply is being handled is unaffected. cmd must be a pointer. The cost is linear in
// the number of pending commands.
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
