// Package attempt is the engine's internal interface for commands that a client submits more than
// once, as after a redirect, and for commands that a client has encoded itself. A client passes a
// [Context] or a [Pipeline] as the context argument of the engine's methods, which keeps these
// features out of the exported API. The engine recognizes them by their type, so they must be the
// outermost context; user code sees only the context inside.
package attempt

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/carry"
)

// History records the earlier sends of a command: their number, and whether any may have run.
type History struct {
	Sends   int
	Charged int  // number of sends that count against the command's retry limit
	Maybe   bool // the server may have executed an earlier send
}

// Prefix holds the requests, such as ASKING, that must precede a command after a redirect.
type Prefix struct {
	Requests []byte
	Frames   int // number of replies that the server sends for these requests
}

// State holds what the engine needs to know about a command that a client submits again, as after a
// redirect: its start time, retry settings and earlier sends. The zero value has no effect.
type State struct {
	Began    time.Time     // start time for the command's timeouts; if zero, the time of submission
	Timeout  time.Duration // a time limit in addition to the command's own timeout; 0 means none
	FailFast bool          // has the same effect as FailFast in the command's Spec
	NoReplay bool          // never resend the command if it may have run (NoRetry), whatever its Spec says
	Gated    bool          // the engine's Options.Gate hook has already admitted the command
	History
	Prefix Prefix
	// Handle keeps a resent command counted as queued in the engine's statistics.
	// It comes from the command's Returned error, and is nil if the command is not being resent.
	Handle Handle
	// NeedsRoom means that no engine has accepted the command yet, so its resend waits for room.
	NeedsRoom bool
	// Accepted, if not nil, is called once Engine.Do, or DoBatch with a [Pipeline], has accepted its
	// last command. It is not called if that fails first. It runs under the engine's lock, so it must
	// not block.
	Accepted func()
}

// Context is a context that carries a command's retry settings and earlier sends (its State) to the
// engine. They apply to the command of Engine.Do or Submit, or to each command of DoBatch.
type Context struct {
	context.Context
	State
}

// Pipeline is a context that makes Engine.DoBatch keep its commands from overtaking each other. The
// engine does not retry a refused command, but halts the pipeline: it neither writes nor replays
// any more of its commands. Each command that it would have resent, or has not sent yet, gets a
// [Returned] as its error. The client decides which of them to resend, and in which order.
//
// DoBatch accepts only as many commands as fit in one submission; see the Submitted field. The
// error that DoBatch returns shows only whether anything failed.
type Pipeline struct {
	context.Context
	State            // retry settings and earlier sends of every command, unless Each is set
	Each     []State // retry settings and earlier sends, one entry per command
	NoReplay []bool  // for each command, whether it must not be resent if it may have run; may be nil
	// Resend means that the client is resubmitting commands that the engine handed back with a
	// [Returned] error. The Each field must then be set. The engine accepts all the commands, even
	// if it is shutting down, and at once unless they have NeedsRoom set.
	// If the server refuses one again, the engine
	// hands it back, but keeps sending the others until the connection that carried the refusal
	// closes.
	Resend bool
	// Encoded, if set, holds requests that the client has already encoded. DoBatch submits all of
	// them in place of its command arguments. Every element of the error slice passed to DoBatch
	// must be nil.
	Encoded *Encoded

	// The engine sets the remaining fields.
	Submitted int // number of leading commands that DoBatch accepted
	Room      int // how many commands the engine holds at most
	// Release is set by the engine if it stopped sending the pipeline and handed commands back to
	// the client, unless Resend is set. The engine's Flush and Shutdown methods wait until the
	// client has called it.
	Release func()
	// Retained is set if the engine may still read the request bytes in the Encoded field after
	// DoBatch has returned, as after a cancellation. The client must then never modify them.
	Retained bool
}

// Returned is the error with which the engine hands a command back to the client after it has
// stopped sending a [Pipeline], so that the client can resend the commands in order. The type
// parameter Engine is always *fdengine.Engine.
type Returned[Engine any] struct {
	Err error // the error to report if the client does not resend the command
	// History describes the command's sends so far. If the latest attempt wrote the whole request,
	// it is included in History.Sends, but not yet in History.Charged or History.Maybe.
	History
	// Sent is how much of the request was written in the latest attempt. It is also carry.None if
	// the server's error reply proves that the command did not run.
	Sent    carry.Sent
	Refused bool   // the last attempt got an error reply
	To      Engine // engine of the redirect target, or the same one after a Fallback; nil if none or unknown
	Prefix  Prefix // requests to send to the redirect target ahead of the command
	Handle  Handle // keeps the command counted as queued; nil if the engine never accepted it
	// Outage is when the engine's current outage began, if the refusal continues one. MaxOutage counts
	// from then.
	Outage time.Time
}

func (r *Returned[Engine]) Error() string { return r.Err.Error() }

// Handle refers to a command that the engine has handed back to the client in a [Returned]
// error. The engine's statistics count the command as queued until it is resent or Settle is
// called.
type Handle interface {
	// Settle records in the engine's statistics that the command has finished with err. It does
	// nothing if the command was resent and an engine has accepted it.
	Settle(err error)
}

// Fallback is a command with an alternative request. Whenever the engine retries the command after
// a refusal, it calls the Fallback method and sends the alternative at once to the same server.
type Fallback interface {
	// Fallback returns the request that replaces the refused one, or nil to retry the refused one
	// unchanged. The result may alias request. The command's Spec and Preamble must then describe
	// the new request.
	Fallback(request []byte) []byte
}

// Awaited marks a completion for which the caller of Submit waits. The engine then never delays the
// command to fill a write.
type Awaited interface{ CallerAwaits() }
