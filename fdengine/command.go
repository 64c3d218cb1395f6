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
	// AppendSplit is like AppendRequest, but leaves out one large string, such as the value of a
	// SET, and returns it as payload. The engine sends request[:at], payload and request[at:], in
	// that order. It may read payload even after a canceled call has returned. An empty payload
	// makes the engine use AppendRequest instead.
	//
	// The submitted argument is the Command that the engine was given. If it is not your command
	// but a wrapper that embeds it, return an empty payload: the wrapper may encode differently.
	AppendSplit(submitted Command, dst []byte) (request []byte, at int, payload string)
}

// Preambler is an optional interface for a Command that consists of several requests, such as a
// transaction. If the connection fails partway through writing such a command, the engine normally
// reports [MaybeExecuted], because the first requests may have run. With a Preambler it reports
// [NotSent] if only a harmless beginning, the preamble, was written.
//
// A command with one reply frame does not need this: it is NotSent until its last byte is written.
//
// The engine calls Preamble once per submission, on the caller's goroutine, after AppendRequest.
type Preambler interface {
	// Preamble is given the bytes that AppendRequest produced. It returns how many of them can be
	// written and still leave the server unchanged if the connection then closes.
	//
	// For example, a Redis transaction (MULTI ... EXEC) does nothing until the last byte of EXEC
	// arrives. Every byte but that one is harmless, so it returns len(request)-1. That value also
	// tells the engine that nothing ran if the server refuses the final EXEC.
	//
	// A type that embeds your command inherits this method, but may encode more requests. Return 0
	// if the bytes are not the ones that your own AppendRequest produced.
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
	// Opaque marks a command whose error replies cannot be trusted, such as a script, which can
	// change data and then return any error. Even if the error says that the command did not run
	// ([RanNo]), the engine assumes that it may have. Nor does the engine close the connection
	// because of such an error.
	Opaque bool
	// Atomic marks a command, such as a transaction, whose requests must run all or not at all. A
	// handshake can declare a connection unfit for this by storing an error in pool.Conn.NotAtomic.
	// The command then fails with that error, without being sent.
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
