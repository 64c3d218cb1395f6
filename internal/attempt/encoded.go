package attempt

import (
	"time"

	"github.com/fdengine/fullduplex/carry"
)

// The engine submits a batch in parts, each after the previous one has completed, so that a large
// batch neither starves other callers nor takes all queue capacity. A part ends once it has reached
// one of these sizes.
const (
	PartCommands = 8192
	PartBytes    = 8 << 20
)

// Encoder is a command of the module's own clients that the engine can submit without probing it for
// optional interfaces, and without a panic boundary. It is one request with one reply frame, and has
// no Verdict method. Command is fdengine.Command.
type Encoder[Command any] interface {
	// Describe returns the command that the Encoder stands for. User code sees only that one.
	Describe() (Command, Traits)
	// Encode appends the request to dst, which is empty. With split it may leave out a payload, which
	// belongs before the last tail bytes. It returns nil if it would copy much more than limit bytes, or
	// if the command is invalid; the engine then submits the command as it would any other.
	Encode(dst []byte, limit int, split bool) (request []byte, tail int, payload string)
}

// Traits is the Spec of an [Encoder].
type Traits struct {
	Class    carry.Class
	Opaque   bool
	FailFast bool
	Receives bool // the Encoder may take the reply itself, because no caller will look for the command
	Budget   int32
	Timeout  time.Duration
}

// Requests holds consecutive commands in wire format. Each is one request with one reply frame.
// To add one, append to Bytes and Payloads, and call End.
type Requests struct {
	Bytes    []byte
	Payloads []Payload // in order
	List     []Request

	oversized int // consecutive uses that needed little of the capacity of Bytes
}

// Payload is a large value that is kept by reference. It belongs at Bytes[At:].
type Payload struct {
	At    int
	Value string
}

// Request is one command of [Requests].
type Request struct {
	end    Position
	Class  carry.Class
	Opaque bool
}

// Position is a boundary between two commands of [Requests].
type Position struct {
	Bytes, Payloads int32 // indexes in the slices of those names
	Wire            int   // bytes on the wire before it
}

// End completes a command, which takes size bytes on the wire.
func (r *Requests) End(size int, class carry.Class, opaque bool) {
	size += r.Size()
	r.List = append(r.List, Request{})
	last := &r.List[len(r.List)-1] // copying it whole would stall on its recent stores
	last.end.Bytes, last.end.Payloads, last.end.Wire, last.Class, last.Opaque = int32(len(r.Bytes)), int32(len(r.Payloads)), size, class, opaque
}

// Start returns where command i begins. i may be the number of commands.
func (r *Requests) Start(i int) Position {
	if i == 0 {
		return Position{}
	}
	return r.List[i-1].end
}

// Size returns how many bytes all commands take on the wire.
func (r *Requests) Size() int { return r.Start(len(r.List)).Wire }

// Append appends the commands from index from up to index to, with their payloads.
func (r *Requests) Append(dst []byte, from, to int) []byte {
	start, end := r.Start(from), r.Start(to)
	at := int(start.Bytes)
	for _, p := range r.Payloads[start.Payloads:end.Payloads] {
		dst = append(append(dst, r.Bytes[at:p.At]...), p.Value...)
		at = p.At
	}
	return append(dst, r.Bytes[at:end.Bytes]...)
}

// Reset empties r and keeps its memory, unless that has been far too large for a long time.
func (r *Requests) Reset() {
	const small, patience = 64 << 10, 64
	if r.oversized++; cap(r.Bytes) <= max(small, 8*len(r.Bytes)) {
		r.oversized = 0
	} else if r.oversized == patience {
		*r = Requests{}
	}
	clear(r.Payloads)
	r.Bytes, r.Payloads, r.List = r.Bytes[:0], r.Payloads[:0], r.List[:0]
}

// Encoded is one part of a [Pipeline] that the client has encoded itself. The engine has no Command
// to show to a Gate, so it must not have one. The writer copies a request whole, so each should be small.
type Encoded struct {
	Requests
	Budget   int // as in Spec, for each command
	Receiver Receiver
}

// Receiver stands for the commands of [Encoded]. i is the index of one of them.
type Receiver interface {
	// Receive is DecodeReply.
	Receive(i int, frame []byte) error
	// Name returns the name of a command for the Observer.
	Name(i int) string
}
