package fdengine

import "time"

// Protocol splits the bytes received on one connection into frames, and classifies error replies.
// The engine creates a new value for each connection, so it may keep parser state between calls.
// Both methods run on the reader's goroutine; a panic in either closes the connection.
type Protocol interface {
	// Next looks for one complete frame at the start of buf. If there is one, it returns the
	// frame's length n and its kind.
	//
	// If the frame is incomplete, Next returns n = 0 and sets need to the best known lower bound of
	// the frame's length (need > len(buf)), so that a frame over Options.MaxReply is rejected
	// before it is buffered. kind must already be KindPush for an incomplete push, so that an
	// oversized push is not taken for a command's reply. The next call receives the same bytes
	// followed by more, possibly at another address.
	//
	// An error means that the stream cannot be parsed, and closes the connection. Next may reorder
	// buf in place, to return first a push that arrived inside a reply.
	Next(buf []byte) (n, need int, kind Kind, err error)
	// Verdict tells the engine how to handle a refusal: a frame that Next reported as KindRefusal.
	// It is called before the command's DecodeReply. maybe is true if an earlier send of the
	// command may have run.
	//
	// If a reply has several refusals, the first decides whether and where to retry. The command
	// counts as not executed only if each of its requests that has an effect was refused with
	// RanNo; see [Preambler].
	Verdict(frame []byte, maybe bool) Verdict
}

// Kind is the type of a frame that Protocol.Next found.
type Kind uint8

const (
	KindReply   Kind = iota // a reply to the oldest command in flight
	KindRefusal             // an error reply to the oldest command, to be classified by Verdict
	KindPush                // an out-of-band frame, passed to Options.OnPush
)

// Verdicter is an optional interface that lets a Command decide how its own reply is handled,
// overriding Protocol.Verdict. It is called for every reply, error or not, with all the reply's
// frames. maybe is true if an earlier send of the command may have run.
//
// If the command and the Protocol both ask for a redirect (Reroute), the engine uses the Protocol's
// Hint, because only the Protocol knows which server refused.
type Verdicter interface {
	Verdict(frames []byte, maybe bool) Verdict
}

// Verdict specifies how the engine handles one reply. The zero value delivers the reply and keeps
// the connection. A refusal, which is an error reply, may call for a retry instead. Most protocols
// need three combinations:
//
//	refusal                 Then       Ran    Conn    effect
//	not primary, not ready  RetryHere  RanNo  Retire  reconnect, then retry in order
//	busy                    RetryHere  RanNo  Keep    retry on this engine after a backoff
//	redirect                Reroute    RanNo  Keep    retry where Options.Rerouter directs
//
// A command in a [Stream] is not retried: it receives the refusal as its reply, and the Stream
// stops sending.
type Verdict struct {
	Then Then
	Ran  Ran
	Conn ConnEnd
	// After is the retry delay that the server asked for; the engine caps it at one minute. Zero
	// selects the engine's backoff.
	After time.Duration
	// Hint describes the target of a redirect. It is passed to the Rerouter if Then is Reroute.
	Hint Hint
	// Err is the server's refusal as an error. If the verdict closes the connection (Conn is Retire
	// or Cut), Err is reported as the reason, also to the commands that fail as a result.
	Err error
}

// Then is the action that a Verdict selects for the answered command.
type Then uint8

const (
	Deliver   Then = iota // pass the reply to the command
	RetryHere             // retry the command on this engine
	Reroute               // retry on the engine that Options.Rerouter selects, if set; else Deliver
)

// Ran reports whether the server may have executed a refused command.
type Ran uint8

const (
	RanMaybe Ran = iota // possibly executed: only a Replay command is retried, within its budget
	RanNo               // not executed: any command may be retried, without using its budget
)

// ConnEnd is the action that a Verdict selects for the connection.
type ConnEnd uint8

const (
	Keep   ConnEnd = iota // continue to use the connection
	Retire                // stop writing, read the outstanding replies, then close
	Cut                   // close at once, because replies may no longer match their commands
)

// Hint holds the details of a redirect, for a Rerouter.
type Hint struct {
	Addr string // the address that the server redirected to; empty if it gave none
	Term uint64 // the election term (epoch) of the redirecting server; 0 if unknown
	// Prefix holds encoded requests, such as ASKING, to send before the command on the new server.
	// They must have no lasting effect. The engine copies the bytes.
	Prefix []byte
	// Frames is the number of reply frames that Prefix causes. The engine skips them.
	Frames int
}

// Rerouter selects the engine for a redirected command. Reroute is called on the reader's goroutine
// for each command with a Reroute verdict, even one that will not be retried, and must not block.
//
// If Reroute returns another engine, the command moves to the head of that engine's queue with its
// remaining budget. If it returns the calling engine, that engine retries the command on its next
// connection. If it returns nil, no target is known yet, and the calling engine retries the command
// after a backoff.
type Rerouter interface {
	Reroute(h Hint) *Engine
}
