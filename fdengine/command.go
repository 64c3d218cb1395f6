package fdengine

import (
	"context"
	"time"

	"github.com/fdengine/fullduplex/carry"
)

// Command encodes a request and receives its reply. The engine calls AppendRequest once per
// submission, on the caller's goroutine, and DecodeReply at most once. It does not use the command
// after Do has returned or the completion has run.
type Command interface {
	// AppendRequest appends the whole encoded request to dst and returns the result. An error
	// rejects the call with fate NotSent; nothing is queued. It must not keep dst.
	AppendRequest(dst []byte) ([]byte, error)
	// DecodeReply receives the reply on the reader's goroutine, never after Do has returned or the
	// completion has run. It must not block, because all later replies on the connection wait for
	// it. Its error becomes the call's error.
	DecodeReply(r Reply) error
}

// Splitter is an optional interface that lets a Command avoid one copy of a large string. The
// engine may call AppendSplit first, and does not call AppendRequest if AppendSplit returns a
// payload.
type Splitter interface {
	// AppendSplit appends the request to dst, leaving out payload, which is sent between
	// request[:at] and request[at:]. The engine may read payload even after a canceled call has
	// returned.
	//
	// Return an empty payload to make the engine use AppendRequest. Always do so if submitted is
	// not the receiver: a command that embeds the receiver may encode differently.
	AppendSplit(submitted Command, dst []byte) (request []byte, at int, payload string)
}

// Preambler is an optional interface for a Command that consists of several requests. It declares
// the preamble: the leading bytes that have no lasting effect on the server. Without it, a partly
// written command is [NotSent] if it has one reply frame, and [MaybeExecuted] if it has several,
// because its first requests may have run.
//
// The engine calls Preamble once per submission, on the caller's goroutine, after AppendRequest.
type Preambler interface {
	// Preamble returns how many leading bytes of request the server can receive without an effect
	// that outlasts the connection. That is len(request)-1 if only the last request has an effect,
	// as in a transaction; that request's refusal is then the refusal of the whole command.
	//
	// Return 0 for a request that the receiver did not encode: a command that embeds it inherits
	// this method, and may add requests of its own.
	Preamble(request []byte) int
}

// Reply is the server's reply to a command, as passed to DecodeReply.
type Reply struct {
	Frame []byte // the concatenated frames after Spec.Skip; valid only during DecodeReply
	Sends int    // how many times the command was sent, including this time
	Maybe bool   // an earlier send of the command may also have been executed
}

// Speccer is an optional interface that lets a Command provide its [Spec]. Other commands get the
// zero Spec. Spec is called once per submission, on the caller's goroutine, before AppendRequest.
type Speccer interface{ Spec() Spec }

// Spec describes how the engine treats a command. The zero value is the safe default: NoRetry, one
// reply frame, and the engine's options.
type Spec struct {
	// Class is the retry policy: NoRetry (the default) or Replay.
	Class carry.Class
	// Opaque marks a command, such as a script, whose error reply may come from user code on the
	// server. A RanNo verdict on that reply is not trusted: the command may have run, and the
	// verdict's Conn is ignored.
	Opaque bool
	// Atomic marks a command whose requests must run all or not at all. On a connection that cannot
	// guarantee this, the command fails unsent with the error in pool.Conn.NotAtomic.
	Atomic bool
	// FailFast makes the command fail with ErrUnavailable during an outage, instead of waiting for
	// the engine to reconnect.
	FailFast bool
	// Budget is the maximum number of retries after sends that may have been executed. Zero means
	// Options.Budget, and a negative value means none.
	Budget int
	// Frames is the number of reply frames that the server sends, up to 65,535. Zero means one.
	Frames int
	// Skip is the number of leading reply frames that are not passed to DecodeReply. It must be
	// less than Frames.
	Skip int
	// Timeout limits the time from submission to outcome, and may fire up to 5 ms late. Zero means
	// no limit. It is cheaper than a context with a deadline.
	Timeout time.Duration
}

const maxFrames = 65535

// Completion is the callback of [Engine.Submit]. One value may serve many commands. Complete runs
// exactly once per accepted command, in order of completion, on a dedicated goroutine; blocking in
// it delays only other completions. A panic in it is recovered and counted.
//
// It may use the engine. A call that would wait for later completions, such as Submit when Window +
// Queue of them are pending, fails with [ErrReentrant].
type Completion interface{ Complete(cmd Command, err error) }

// Submitter is the interface that [SubmitAll] sends commands through. Engine, Stream and the
// bindings' clients implement it.
type Submitter interface {
	Submit(ctx context.Context, cmd Command, done Completion) error
}
