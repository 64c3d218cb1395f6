package fdengine

import (
	"context"
	"slices"
)

// Withdraw cancels a command that was passed to Submit; cmd must be that same pointer. The
// command's completion receives an error that matches [context.Canceled], unless its reply is
// already being handled. The command is not sent or retried afterwards, but the server may still
// run it if it was already written. If it belongs to a [Stream], the stream stops as after a
// failure. A command that a redirect has moved to another engine must be withdrawn there.
//
// Withdraw takes time proportional to the number of pending commands.
func (e *Engine) Withdraw(cmd Command) {
	if cmd == nil { // it would match every run
		return
	}

	e.change(func() {
		e.withdrawUnsentLocked(cmd)
		if s := e.mu.sess; s != nil {
			s.eachInFlightLocked(func(c *call) {
				if c.cmd == cmd {
					e.withdrawSentLocked(c)
				}
			})
			if s.deliveringSince > 0 { // the reader's batch was left out
				s.withdrawals = append(s.withdrawals, cmd)
			}
		}
	})
}

func (e *Engine) withdrawUnsentLocked(cmd Command) {
	e.failUnsentLocked(nil, context.Canceled, func(c *call) bool { return c.cmd == cmd })
	e.pruneLocked()
}

func (e *Engine) withdrawSentLocked(c *call) {
	if e.failInFlightLocked(c, nil, context.Canceled) {
		e.breakStreamLocked(c)
	}
}

// withdrawnLocked reports whether c, a call of the reader's batch, was withdrawn during the current
// delivery. The reader must then neither retry c nor leave it in flight.
func (s *session) withdrawnLocked(c *call) bool {
	return len(s.withdrawals) > 0 && slices.Contains(s.withdrawals, c.cmd)
}

// finishWithdrawalsLocked cancels the calls that were withdrawn during the delivery that has just
// ended. unanswered is the rest of the reader's batch.
func (s *session) finishWithdrawalsLocked(unanswered []*call) {
	if len(s.withdrawals) == 0 {
		return
	}

	for _, c := range unanswered {
		if s.withdrawnLocked(c) {
			s.e.withdrawSentLocked(c)
		}
	}
	s.withdrawals = nil
}
