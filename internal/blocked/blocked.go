// Package blocked lets the module's clients ask an engine why it is not sending its commands.
// fdengine.Stats cannot show that: a healthy engine also has moments with queued commands and none
// in flight, or without a connection.
package blocked

import "time"

// State describes what keeps an engine from sending.
type State struct {
	// Dialing is how long the engine has been trying to obtain a connection.
	Dialing time.Duration
	// Refused is set if nothing is in flight, and commands that the server refused wait for a retry.
	Refused bool
	// Retiring is why the engine only reads the last replies of its connection, such as a refusal, or nil.
	Retiring error
	// LastRefusal is when the server last refused a command that could be retried; zero if never.
	LastRefusal time.Time
}

// Hook is embedded in fdengine.Engine. Its method is not exported, so it stays out of that API.
type Hook struct{ state func() State }

// NewHook returns the Hook of an engine whose State the function state reports.
func NewHook(state func() State) Hook { return Hook{state} }

func (h Hook) blocked() State { return h.state() }

// Of returns the present State of an engine.
func Of(engine interface{ blocked() State }) State { return engine.blocked() }
