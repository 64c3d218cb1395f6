package fdengine

import "time"

// Protocol finds and judges the frames that one connection receives. The engine makes a new value
// for each session, so it may remember its position between calls. Both methods run on the reader's
// goroutine; a panic in them cuts the connection.
type Protocol interface {
	// Next looks for one whole frame at the start of buf. n > 0: the first n bytes are a frame of
	// that kind. n = 0: incomplete; need is the best lower bound known for its length (need >
	// len(buf)), so that a frame over Options.MaxReply is refused before it is buffered. The next
	// call gets the same start with more bytes; buf may have moved. Of an incomplete frame kind must
	// say KindPush, if it is one: one over the limit answers nobody. err: the stream is lost.
	// Next may reorder buf in place, to return first a push that arrived inside a reply.
	Next(buf []byte) (n, need int, kind Kind, err error)
	// Verdict judges a refusal frame, before DecodeReply. maybe reports that an earlier send of the
	// command may have run. If a reply has several frames, the first refusal decides what happens
	// next, but RanNo holds only if every request that has an effect was refused with it; see
	// [Preambler].
	Verdict(frame []byte, maybe bool) Verdict
}

// Kind is what Protocol.Next found.
type Kind uint8

const (
	KindReply   Kind = iota // answers the oldest command in flight
	KindRefusal             // answers it too, but Verdict must say what it means first
	KindPush                // belongs to no command; goes to Options.OnPush
)

// Verdicter is the optional method by which a command judges its own reply, in place of
// Protocol.Verdict: it is asked for each reply, refusal or not, with all its frames. When both say Reroute, the Hint is
// that of the Protocol, which knows the server that has refused.
type Verdicter interface {
	Verdict(frames []byte, maybe bool) Verdict
}

// Verdict is a judgement on one reply. The zero value delivers it and keeps the connection. Three
// kinds of refusal come up everywhere:
//
//	not here    RetryHere, RanNo, Retire   no primary, or not yet: again on the next connection, in order
//	later       RetryHere, RanNo           busy: again here, after a pause
//	elsewhere   Reroute, RanNo             Options.Rerouter says which engine
//
// In a Stream a refusal of any kind is the answer, and breaks the Stream.
type Verdict struct {
	Then  Then
	Ran   Ran
	Conn  ConnEnd
	After time.Duration // the server's own word on when to come back, at most a minute; 0 = the engine's pause
	Hint  Hint
	Err   error // what a refusal says, where it ends the connection: the cause of what ends for that
}

// Then is what happens to the answered command.
type Then uint8

const (
	Deliver   Then = iota // the reply is the answer
	RetryHere             // the command is sent again by this engine
	Reroute               // by the engine that Options.Rerouter names; without a Rerouter this is Deliver
)

// Ran says whether the server ran the refused command.
type Ran uint8

const (
	RanMaybe Ran = iota // only a Replay command may go again, charged to its budget
	RanNo               // a NoRetry command may go again too, free of the budget
)

// ConnEnd is what happens to the connection.
type ConnEnd uint8

const (
	Keep   ConnEnd = iota
	Retire         // stop writing, read what is in flight, then Remove
	Cut            // the stream is no longer aligned: close, read nothing more
)

// Hint tells a Rerouter what a refusal knew.
type Hint struct {
	Addr   string // where the server said to go; empty = it did not say
	Term   uint64 // epoch of the one who said so; 0 = none
	Prefix []byte // requests to send first there, such as ASKING, with no lasting effect; copied by the engine
	Frames int    // reply frames the prefix adds, to be skipped
}

// Rerouter says which engine serves what this one cannot. It is asked on the reader's goroutine,
// for each command that a Reroute verdict refused, also for one that ends with that, and must not
// block. It never gets the command: the engine moves it, with its budget, to the head of the other
// one's queue. The engine that asks:
// it is to go on, on its next connection. nil: none yet; the command waits here for a moment and
// tries again.
type Rerouter interface {
	Reroute(h Hint) *Engine
}
