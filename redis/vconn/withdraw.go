package vconn

import (
	"context"
	"errors"
	"os"
	"slices"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// Only canceling a command shows whether it has left, and that ends the virtual connection. So a
// deadline cancels only a step that seems to be waiting for a connection. If that guess is wrong, the
// client gets the error that it would have got anyway.

// errWithdrawn is the cause with which a deadline ends a connection.
var errWithdrawn = &fdengine.CallError{
	Fate: fdengine.NotSent, Class: fdengine.ErrUnavailable, Cause: errors.New("withdrawn at the connection's deadline"),
}

// unsentError ends a connection whose commands a deadline has withdrawn before they left. It wraps
// nothing, because go-redis removes the outer layer of an error from a new connection.
type unsentError struct{ why string }

func (e unsentError) Error() string {
	return "vconn: not sent before the connection's deadline: " + e.why
}

func (unsentError) Is(target error) bool {
	return target == fdengine.ErrNotSent || target == fdengine.ErrUnavailable
}

// Fate is NotSent.
func (unsentError) Fate() fdengine.Fate { return fdengine.NotSent }

// unsentTimeout is the unsentError of idempotent commands, whose deadline is always a timeout.
type unsentTimeout struct{ unsentError }

func (unsentTimeout) Timeout() bool   { return true }
func (unsentTimeout) Temporary() bool { return true }

func (e unsentTimeout) Is(target error) bool {
	return target == os.ErrDeadlineExceeded || e.unsentError.Is(target)
}

// withdrawLocked ends the connection if its unanswered commands seem not to have left. It returns an
// unsentError if that proves true, and otherwise nil. It releases the lock meanwhile.
func (c *Conn) withdrawLocked(idempotent bool) error {
	if c.mu.identity.blocked || c.partlyRan.Load() {
		return nil
	}
	w := c.mu.waiting
	w.masters = slices.Clone(w.masters)
	c.mu.Unlock()
	why := w.obstacle()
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

// obstacle describes what keeps the step from being sent; "" if nothing seems to.
func (w *waiting) obstacle() string {
	why := "no connection to the server yet"
	if w.opening != nil {
		if last := w.opening.dialError.Load(); last != nil {
			why = *last
		}
		return why
	}
	i := slices.IndexFunc(w.masters, holdsBack)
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

// holdsBack reports whether a master's shared connection is down, or has queued commands that wait
// for the server.
func holdsBack(master *redis.Client) bool {
	s := master.Engine().Stats()
	return s.State != running || s.QueueCommands > 0 && (s.InFlightCommands == 0 || s.Outage > 0 || s.OldestAge > patience)
}

// withdrawn reports whether a command has failed with err because a deadline withdrew it unsent.
func (w *worker) withdrawn(err error) bool {
	return fdengine.FateOf(err) == fdengine.NotSent && context.Cause(w.ctx) == errWithdrawn
}

// setsUpSession reports whether requests begin as a library begins a new connection.
func setsUpSession(requests []byte) bool {
	if len(requests) == 0 {
		return false
	}
	name := parse(requests).Name
	return name == "HELLO" || name == "AUTH" || name == "SELECT"
}
