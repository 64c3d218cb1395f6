package fdengine

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/carry"
)

// Command is one request and the place its reply goes to. The engine calls AppendRequest once for
// each submit, on the caller's goroutine, and DecodeReply at most once; after Do returned or the
// completion ran it never touches the command again.
type Command interface {
	// AppendRequest appends the whole encoded request to dst and returns the result. An error
	// rejects the call with fate NotSent; nothing is queued. It must not keep dst.
	AppendRequest(dst []byte) ([]byte, error)
	// DecodeReply runs on the reader's goroutine, never after the caller was released. It must not
	// block: all replies of the connection wait behind it. Its error becomes the call's error.
	DecodeReply(r Reply) error
}

// Splitter is the optional method by which a Command avoids one copy of a large string. The engine
// may call it before AppendRequest, and skips that if it returns a payload.
type Splitter interface {
	// AppendSplit appends the request to dst without payload, which belongs at request[at:]. The
	// engine may read payload even after a cancelled call has returned. An empty payload declines.
	// Decline unless submitted is the receiver: a command that embeds it may encode differently.
	AppendSplit(submitted Command, dst []byte) (request []byte, at int, payload string)
}

// Preambler is the optional method by which a Command of several requests declares how much of it is
// harmless. Without it, a partly written command is [NotSent] if it has one reply frame, and
// [MaybeExecuted] if it has several, because its first requests may have run.
//
// The engine calls it once for each submit, on the caller's goroutine, after AppendRequest.
type Preambler interface {
	// Preamble returns how many leading bytes of request the server can receive without an effect
	// that outlasts the connection. That is len(request)-1 if only the last request has an effect,
	// as in a transaction; that request's refusal is then the refusal of the whole command.
	//
	// Return 0 for a request that the receiver did not encode: a command that embeds it inherits
	// this method, and may add requests of its own.
	Preamble(request []byte) int
}

// Reply is what a command is answered with.
type Reply struct {
	Frame []byte // all frames after Spec.Skip, concatenated; valid during the call only
	Sends int    // how many sends of the command left this process, this one included
	Maybe bool   // an earlier send may have run as well
}

// Speccer is the optional method by which a Command says what it is. Without it the zero Spec
// holds. It is called once for each submit, on the caller's goroutine, before AppendRequest.
type Speccer interface{ Spec() Spec }

// Spec describes a command. The zero value is cautious: NoRetry, one reply frame, the engine's
// defaults.
type Spec struct {
	Class    carry.Class   // NoRetry (zero) or Replay
	Opaque   bool          // a refusal may be user code's own word (a script): RanNo is not believed, nor what it says of the connection
	Atomic   bool          // all of its frames or none: where pool.Conn.NotAtomic says that this cannot be had, it ends with that, not sent
	FailFast bool          // a connection now, or none: while there is none it ends with ErrUnavailable
	Budget   int           // sends that may have run, beyond the first; 0 = Options.Budget, negative = none
	Frames   int           // reply frames on the wire, up to 65,535; 0 = one
	Skip     int           // leading frames that are not for DecodeReply; less than Frames
	Timeout  time.Duration // settle by submit + Timeout, or up to 5 ms later; 0 = none. Cheaper than a ctx
}

const maxFrames = 65535

// Completion is the callback of [Engine.Submit]. One value may serve many commands. Complete runs
// exactly once per accepted command, in order of completion, on a dedicated goroutine; blocking in
// it delays only other completions. A panic in it is recovered and counted.
//
// It may use the engine. A call that would wait for later completions, such as Submit when Window +
// Queue of them are pending, fails with [ErrReentrant].
type Completion interface{ Complete(cmd Command, err error) }

// Submitter is what SubmitAll needs; Engine, Stream and the bindings' clients have it.
type Submitter interface {
	Submit(ctx context.Context, cmd Command, done Completion) error
}
