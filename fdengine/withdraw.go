package fdengine

import "context"

// Withdraw cancels a command that was passed to Submit; cmd must be that same pointer. The
// command's completion receives an error that matches [context.Canceled], unless its reply is
// already being handled. The command is not sent or retried afterwards, but the server may still
// run it if it was already written. If it belongs to a [Stream], the stream stops as after a
// failure.
//
// Withdraw takes time proportional to the number of pending commands.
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
