// Package attempt is the engine's internal interface for calls that take several submissions, and for
// commands that a client has encoded itself. A client passes a [Context] or a [Pipeline] as the context of a submission, which
// keeps these entry points out of the exported API. The engine recognizes them by their type, so
// they must be the outermost context; user code sees only the context inside.
package attempt

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/carry"
)

// History is what the earlier sends of a command have used up or left in doubt.
type History struct {
	Sends   int
	Charged int  // sends that count against the budget
	Maybe   bool // one of them may have run
}

// Prefix is the requests that a redirect puts ahead of a command, such as ASKING.
type Prefix struct {
	Requests []byte
	Frames   int // replies to them
}

// State is what the engine must know of a call to continue it. The zero value changes nothing.
type State struct {
	Began    time.Time     // timeouts count from here; zero: from the submission
	Timeout  time.Duration // applies as well as the command's own; 0: none
	FailFast bool          // as if the command's Spec had it
	NoReplay bool          // the command is NoRetry, whatever its Spec says
	Gated    bool          // Options.Gate has seen the command
	History
	Prefix Prefix
	Held   Held // from the [Returned] that the submission continues, or nil
}

// Context gives its State to the command of Engine.Do or Submit, or to each one of DoBatch.
type Context struct {
	context.Context
	State
}

// Pipeline makes Engine.DoBatch keep its commands from overtaking each other. The engine does not
// retry a refused command, but halts the pipeline: it writes no further command of it, and replays
// none. Each command that it would have sent again, or has not sent yet, gets a [Returned] as its
// error. The client decides which of them to resend, and in which order.
//
// DoBatch takes only as many commands as it submits at once. Its own result is just nil or not.
type Pipeline struct {
	context.Context
	State            // of each command, unless Each is set
	Each     []State // by command
	NoReplay []bool  // by command; may be nil
	// Resend marks commands that were returned, and requires Each. The engine takes them all, even if
	// its queue is full or it is shutting down. It returns those that are refused again, but halts the others only when
	// that connection ends.
	Resend bool
	// Encoded, if set, is submitted in place of commands. DoBatch takes all of it, and its errs must
	// all be nil.
	Encoded *Encoded

	// The engine sets the rest.
	Submitted int // how many leading commands DoBatch has taken
	// Release is set if the pipeline was halted, unless Resend is set. Flush and Shutdown wait until it
	// is called.
	Release func()
	// Retained is set if the engine may still read the requests of Encoded, as after a cancel. They must
	// then never be modified.
	Retained bool
}

// Returned is the error of a command in a halted [Pipeline]. Engine is *fdengine.Engine.
type Returned[Engine any] struct {
	Err     error      // the command's outcome if it is not resent
	History            // only Sends includes the last attempt
	Sent    carry.Sent // of the last attempt; None also for a refusal that proves that it did not run
	Refused bool       // the last attempt had a reply
	To      Engine     // where a redirect leads; nil if there is none, or its target is unknown
	Prefix  Prefix     // of that redirect
	Held    Held       // nil if the engine never accepted the command
}

func (r *Returned[Engine]) Error() string { return r.Err.Error() }

// Held is the place of a returned command in its engine's statistics, which count it as queued until
// it is resent or settled.
type Held interface {
	// Settle counts the command as finished with err. It does nothing if an engine has accepted the
	// resend.
	Settle(err error)
}

// Fallback is a command with a second form. The engine asks for that whenever it retries the command
// after a refusal, and then sends it at once and to the same server.
type Fallback interface {
	// Fallback returns the request that replaces the refused one, or nil to retry that as it is. The
	// result may be a part of request. The command's Spec and Preamble then describe the new form.
	Fallback(request []byte) []byte
}
