package fdengine

import "time"

// Protocol splits the bytes received on one connection into frames (complete messages from the
// server), and classifies error replies. Each connection gets its own Protocol, which may therefore
// keep parser state. Both methods run on the goroutine that reads the connection; a panic in either
// closes the connection.
type Protocol interface {
	// Next looks for one complete frame at the start of buf. If there is one, it returns the
	// frame's length n and its kind.
	//
	// If the frame is incomplete, Next returns n = 0, and is called again when more bytes have
	// arrived. The earlier bytes are then still in buf, but may have moved in memory.
	//
	// For an incomplete frame, set need to the least length that it can have, or to 0 if that is
	// unknown. That lets the engine reject a frame over Options.MaxReply before it arrives. Set kind to
	// KindPush if the frame is a push, a message that answers no command, so that no command is
	// blamed for its size and its bytes do not extend Options.ReadTimeout.
	//
	// Some servers send a push between the elements of an unfinished reply. Next may then rearrange
	// buf so that the push comes first, and return the push. That copies the reply so far, so if
	// there can be many, leave them in the reply and handle them as Next passes over them.
	//
	// An error from Next closes the connection.
	Next(buf []byte) (n, need int, kind Kind, err error)
	// Verdict tells the engine how to handle an error reply, that is, a frame that Next reported as
	// KindRefusal. It is called before the command's DecodeReply. maybe is true if the command was
	// sent before and may have run then.
	//
	// A command that holds several requests, such as a transaction, can get several error replies,
	// and Verdict is called for each. The first error decides whether and where to retry. But the
	// engine assumes that the command may have run, unless every request that could change data was
	// answered with an error whose verdict says "not executed" ([RanNo]).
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
// frames, but not those for the Prefix of a redirect. maybe is true if the command was sent before
// and may have run then.
//
// If the command and the Protocol both ask for a redirect, the engine takes the details
// (Verdict.Hint) from the Protocol. They can depend on which server replied, and only the Protocol
// knows that.
//
// A type that embeds a Verdicter inherits this method. If its AppendRequest encodes further
// requests, it must override the method, which knows nothing about their replies.
type Verdicter interface {
	Verdict(frames []byte, maybe bool) Verdict
}

// Verdict specifies how the engine handles one reply: what to do with the command (Then), whether
// the server may have run it (Ran), and what to do with the connection (Conn). The zero value
// delivers the reply and keeps the connection. Some error replies call for a retry instead, because
// the server declined to run the command (RanNo). The command can be retried on the same engine
// (RetryHere) or another (Reroute), and the connection kept (Keep) or replaced (Retire). Most
// protocols need three combinations:
//
//	refusal                 Then       Ran    Conn    effect
//	not primary, not ready  RetryHere  RanNo  Retire  reconnect, then retry in the original order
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
	// Hint says where a redirect points. Options.Rerouter uses it to pick the engine for the retry.
	// It matters only in a verdict that asks for Reroute.
	Hint Hint
	// Err is the server's error reply as a Go error. If the verdict closes the connection, Err is
	// reported as the cause, including to other commands that fail as a result.
	Err error
	// Last asserts that the server runs no request behind this reply, as after HTTP's "Connection:
	// close". The engine closes the connection, whatever Conn says, and resends those commands in
	// order, even NoRetry ones, without using their budget. Then and Ran still apply to the command
	// that was answered.
	//
	// Last is ignored on any but the final frame of a command, and on an error reply to a command
	// that is [Spec.Opaque]. If another reply has arrived behind it, it counts as a Cut.
	Last bool
}

// connEnd returns what v means for a connection that has no other request in flight.
func (v Verdict) connEnd() ConnEnd {
	if v.Last {
		return max(v.Conn, Retire)
	}
	return v.Conn
}

// A Then value says what the engine does with a command once its reply has arrived: deliver the
// reply, or retry the command.
type Then uint8

const (
	Deliver   Then = iota // pass the reply to the command
	RetryHere             // retry the command on this engine
	Reroute               // retry on the engine that Options.Rerouter selects, if set; else Deliver
)

// A Ran value says what an error reply reveals about its command: that the server certainly did not
// execute it, or that it may have, at least in part.
type Ran uint8

const (
	RanMaybe Ran = iota // possibly executed: only a Replay command is retried, within its budget
	RanNo               // not executed: any command may be retried, without using its budget
)

// ConnEnd says whether a reply ends the use of its connection: the engine can keep the connection,
// close it after the outstanding replies, or close it at once.
type ConnEnd uint8

const (
	Keep   ConnEnd = iota // continue to use the connection
	Retire                // stop writing, read the outstanding replies, then close
	Cut                   // close at once, because replies may no longer match their commands
)

// Hint holds the details of a redirect, for a Rerouter.
type Hint struct {
	Addr string // the address that the server redirected to; empty if it gave none
	// Term is the number of the latest leader election that the redirecting server knows of, or 0
	// if unknown. A Rerouter can use it to spot an outdated redirect; the engine ignores it.
	Term uint64
	// Prefix holds encoded requests to send just before the redirected command, such as the ASKING
	// of Redis Cluster. They may affect how the server treats that command, but must change no data
	// and be safe to repeat. The engine copies the bytes.
	Prefix []byte
	// Frames is how many replies the server sends to the extra requests in the Prefix field: 1 for
	// ASKING. The engine does not pass them to the command.
	Frames int
}

// Rerouter selects the engine that retries a command after the server has redirected it, as with a
// Redis MOVED reply. The result of Reroute decides what happens:
//
//	another engine   the command moves there, ahead of new commands, with its remaining retries
//	the same engine  the engine reconnects and then retries the command
//	nil              no target is known yet; the same engine retries after a backoff
//
// Reroute is called for every redirect, even if the command will not be retried. It runs on the
// goroutine that reads the connection, and must not block.
type Rerouter interface {
	Reroute(h Hint) *Engine
}
