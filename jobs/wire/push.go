package wire

import (
	"strconv"

	"github.com/fdengine/fullduplex/proto/resp"
)

// Event is a push message. It is only a hint, and is delivered at most once. Use GET or LIST for
// the authoritative state.
type Event struct {
	Kind   EventKind
	Queue  string
	ID     string // ID, State and Output describe the job of an End event
	State  State
	Output []byte
}

// EventKind is the first field of a push.
type EventKind string

const (
	Work EventKind = "work" // the queue had no ready job, and now has one
	End  EventKind = "end"  // the job has ended
	Gap  EventKind = "gap"  // pushes before this one were dropped

	// Watched is sent when a job with a [Watch] ends. The event has only the job's ID, and is never
	// dropped.
	Watched EventKind = "watched"
)

// AppendEvent writes a push.
func AppendEvent(dst []byte, e *Event) []byte {
	dst = append(strconv.AppendInt(append(dst, '>'), 5, 10), '\r', '\n')
	dst = resp.AppendBulkString(resp.AppendBulkString(dst, string(e.Kind)), e.Queue)
	dst = resp.AppendBulkString(resp.AppendBulkString(dst, e.ID), string(e.State))
	return resp.AppendBulk(dst, e.Output)
}

// ReadEvent decodes a push message. Callers should ignore events of an unknown kind.
func ReadEvent(frame []byte) (e Event, err error) {
	r := resp.NewReader(frame)
	f := open(&r)
	e.Kind = EventKind(f.text())
	e.Queue = f.text()
	e.ID = f.text()
	e.State = State(f.text())
	e.Output = append(e.Output, f.bytes()...)
	return e, f.close()
}
