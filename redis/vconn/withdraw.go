package vconn

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// The only way to learn whether a command has been sent is to cancel it, which closes the virtual
// connection. So an expired deadline cancels a command only if it seems to be waiting for a
// connection. If it was sent after all, the client gets the same error as without the cancellation.

// errWithdrawn is the cancellation cause when an expired deadline closes a connection.
var errWithdrawn = &fdengine.CallError{
	Fate: fdengine.NotSent, Class: fdengine.ErrUnavailable, Cause: errors.New("withdrawn at the connection's deadline"),
}

// unsentError is the error of a connection whose unsent commands were withdrawn at its deadline. It
// wraps no error, because go-redis unwraps one layer of an error from a new connection.
type unsentError struct{ why string }

func (e unsentError) Error() string {
	return "vconn: not sent before the connection's deadline: " + e.why
}

func (unsentError) Is(target error) bool {
	return target == fdengine.ErrNotSent || target == fdengine.ErrUnavailable
}

// Fate returns NotSent.
func (unsentError) Fate() fdengine.Fate { return fdengine.NotSent }

// unsentTimeout is an unsentError that is also a timeout. It is used for idempotent commands, for
// which an expired deadline is always reported as a timeout.
type unsentTimeout struct{ unsentError }

func (unsentTimeout) Timeout() bool   { return true }
func (unsentTimeout) Temporary() bool { return true }

func (e unsentTimeout) Is(target error) bool {
	return target == os.ErrDeadlineExceeded || e.unsentError.Is(target)
}

// withdrawLocked closes the connection if its unanswered commands appear to be unsent. It returns
// an unsentError if they really were, and otherwise nil. It releases the lock temporarily.
func (c *Conn) withdrawLocked(idempotent bool) error {
	if c.mu.identity.blocked || c.partlyRan.Load() {
		return nil
	}
	w := c.mu.waiting
	w.masters = slices.Clone(w.masters)
	c.mu.Unlock()
	why := w.unsentReason()
	if why != "" {
		c.abort(errWithdrawn)
		<-c.done
	}
	c.mu.Lock()
	if why == "" || !errors.Is(c.mu.outErr, fdengine.ErrNotSent) {
		return nil
	}
	c.mu.inErr, c.mu.outErr = unsentError{why}, unsentError{why}
	if idempotent {
		c.mu.outErr = unsentTimeout{unsentError{why}}
	}
	return c.mu.outErr
}

// unsentReason returns why the worker's current requests cannot be sent, or "" if no reason is
// apparent.
func (w *waiting) unsentReason() string {
	why := "no connection to the server yet"
	if w.opening != nil {
		if last := w.opening.dialError.Load(); last != nil {
			why = *last
		}
		return why
	}
	i := slices.IndexFunc(w.masters, isStalled)
	if i < 0 && !w.dialing {
		return ""
	}
	if i >= 0 {
		if s := w.masters[i].Engine().Stats(); s.Outage > 0 && s.LastError != "" {
			why = s.LastError
		} else if s.State == running {
			why = "the server is taking no commands"
		}
	}
	return why
}

// isStalled reports whether a master's shared connection is down, or has queued commands that wait
// for the server.
func isStalled(master *redis.Client) bool {
	s := master.Engine().Stats()
	return s.State != running || s.QueueCommands > 0 && (s.InFlightCommands == 0 || s.Outage > 0 || s.OldestAge > slowMasterDelay)
}

// withdrawn reports whether a command has failed with err because a deadline withdrew it unsent.
func (w *worker) withdrawn(err error) bool {
	return fdengine.FateOf(err) == fdengine.NotSent && context.Cause(w.ctx) == errWithdrawn
}

// setsUpSession reports whether the first request is HELLO, AUTH or SELECT, with which libraries
// set up a new connection.
func setsUpSession(requests []byte) bool {
	if len(requests) == 0 {
		return false
	}
	name := parse(requests).Name
	return name == "HELLO" || name == "AUTH" || name == "SELECT"
}
