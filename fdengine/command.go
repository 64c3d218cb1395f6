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
	// AppendSplit is like AppendRequest, but returns one large part of the request as payload
	// instead of appending it. The engine sends request[:at], payload and request[at:], in that
	// order. It may read payload even after a canceled call has returned.
	//
	// Return an empty payload to make the engine use AppendRequest. Always do so if submitted, the
	// command that the engine was given, is not the receiver. It is then a wrapper that embeds the
	// receiver, and may encode differently.
	AppendSplit(submitted Command, dst []byte) (request []byte, at int, payload string)
}

// Preambler is an optional interface for a Command that consists of several requests. It lets the
// engine decide whether a partly written command may have run, by declaring the preamble: the
// leading bytes that have no lasting effect on the server.
//
// Without it, a partly written command is [NotSent] if it has one reply frame. With several it is
// [MaybeExecuted], because its first requests may have run.
//
// The engine calls Preamble once per submission, on the caller's goroutine, after AppendRequest.
type Preambler interface {
	// Preamble returns how many leading bytes of request the server can receive without an effect
	// that outlasts the connection.
	//
	// Return len(request)-1 if nothing takes effect until the final request, such as the EXEC of a
	// transaction. If the server refuses that final request, the whole command counts as refused.
	//
	// Return 0 if request is not what the receiver encoded. That happens when another command
	// embeds the receiver, inherits this method and adds requests of its own.
	Preamble(request []byte) int
}

// Reply is the server's reply to a command, as passed to DecodeReply.
type Reply struct {
	Frame []byte // the reply's frames, minus the first Spec.Skip; valid only during DecodeReply
	Sends int    // how many times the command was sent, including this time
	Maybe bool   // an earlier send of the command may also have been executed
}

// Speccer is an optional interface that lets a Command provide its [Spec]. Other commands get the
// zero Spec. Spec is called once per submission, on the caller's goroutine, before AppendRequest.
type Speccer interface{ Spec() Spec }

// Spec describes how the engine treats a command. The zero value is the safe default: NoRetry, one
// reply frame, and the engine's options.
type Spec struct {
	// Class determines whether a command that may have been executed is resent: never with NoRetry
	// (the default), and up to Budget times with Replay.
	Class carry.Class
	// Opaque marks a command, such as a script, that can make up its own error replies on the
	// server. The engine does not trust such a reply when it claims that the command did not run
	// (RanNo). It assumes that the command may have run, and ignores any request in the reply's
	// Verdict to close the connection.
	Opaque bool
	// Atomic marks a command, such as a transaction, whose requests must run all or not at all. If
	// the handshake found that the connection cannot guarantee this, the command is not sent, and
	// fails with the error that the handshake stored in pool.Conn.NotAtomic.
	Atomic bool
	// FailFast makes the command fail with ErrUnavailable during an outage, instead of waiting for
	// the engine to reconnect.
	FailFast bool
	// Budget limits how often the command is resent after an attempt that may have executed it.
	// Zero means Options.Budget, and a negative value means never.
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
// Complete may use the engine, but cannot wait for later completions, which run only after it
// returns. A call that would do so fails with [ErrReentrant]. An example is a Submit when the
// backlog of completions has reached its limit, Options.Window + Options.Queue.
type Completion interface{ Complete(cmd Command, err error) }

// Submitter is the interface that [SubmitAll] sends commands through. Engine, Stream and protocol
// clients such as that of package redis implement it.
type Submitter interface {
	Submit(ctx context.Context, cmd Command, done Completion) error
}
