// Package attempt is the engine's internal interface for calls that take several submissions, and
// for commands that a client has encoded itself. A client passes a [Context] or a [Pipeline] as the
// context of a submission, which keeps these entry points out of the exported API. The engine
// recognizes them by their type, so they must be the outermost context; user code sees only the
// context inside.
package attempt

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/carry"
)

// History records the earlier sends of a command: their number, and whether any may have run.
type History struct {
	Sends   int
	Charged int  // sends that count against the retry budget
	Maybe   bool // an earlier send may have run
}

// Prefix holds the requests, such as ASKING, that must precede a command after a redirect.
type Prefix struct {
	Requests []byte
	Frames   int // number of replies to Requests
}

// State is the retry state that the engine needs to continue a call from an earlier submission. The
// zero value has no effect.
type State struct {
	Began    time.Time     // timeouts count from here; zero: from the submission
	Timeout  time.Duration // applies in addition to the command's own timeout; 0: none
	FailFast bool          // has the same effect as FailFast in the command's Spec
	NoReplay bool          // treat the command as NoRetry, regardless of its Spec
	Gated    bool          // the command has already passed Options.Gate
	History
	Prefix Prefix
	Held   Held // if the command is being resent, the Held field of its Returned error; otherwise nil
}

// Context is a context that applies its State to the command of Engine.Do or Submit, or to each
// command of DoBatch.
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
	State            // the state of every command, unless Each is set
	Each     []State // a separate state for each command
	NoReplay []bool  // State.NoReplay for each command; may be nil
	// Resend means that the commands are being resent after a [Returned] error. The Each field must
	// then be set. The engine accepts all the commands, even if its queue is full or it is shutting
	// down. It hands back those that are refused again, but stops sending the others only when the
	// connection that carried the refusal closes.
	Resend bool
	// Encoded, if set, holds requests that the client has already encoded, and is submitted in
	// place of the commands. DoBatch accepts all of them. The errs passed to DoBatch must all be
	// nil.
	Encoded *Encoded

	// The engine sets the remaining fields.
	Submitted int // number of leading commands that DoBatch accepted
	// Release is set if the pipeline was halted, unless Resend is set. The engine's Flush and
	// Shutdown wait until the client has called it.
	Release func()
	// Retained is set if the engine may still read the requests of Encoded, as after a
	// cancellation. Those requests must then never be modified.
	Retained bool
}

// Returned is the error with which the engine hands a command of a halted [Pipeline] back to the
// client. The type parameter Engine is always *fdengine.Engine.
type Returned[Engine any] struct {
	Err     error      // the command's outcome if it is not resent
	History            // the Sends field counts the last attempt; the Charged and Maybe fields leave it out
	Sent    carry.Sent // how much of the last attempt was sent; also None if a refusal proves that it did not run
	Refused bool       // the last attempt got an error reply
	To      Engine     // the redirect target; nil if there is no redirect or its target is unknown
	Prefix  Prefix     // requests to send to the redirect target ahead of the command
	Held    Held       // nil if the engine never accepted the command
}

func (r *Returned[Engine]) Error() string { return r.Err.Error() }

// Held represents a [Returned] command in its engine's statistics, which count the command as
// queued until it is resent or settled.
type Held interface {
	// Settle counts the command as finished with err. It does nothing if the command was resent and
	// an engine has accepted it.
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
