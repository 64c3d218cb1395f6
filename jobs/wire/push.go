package wire

import (
	"strconv"

	"github.com/fdengine/fullduplex/proto/resp"
)

// Event is a push. It is a hint, told at most once: GET and LIST know.
type Event struct {
	Kind   EventKind
	Queue  string
	ID     string // these three of an End only
	State  State
	Output []byte
}

// EventKind is the first field of a push.
type EventKind string

const (
	Work EventKind = "work" // the queue had nothing for a worker, and now it has
	End  EventKind = "end"  // the job has ended
	Gap  EventKind = "gap"  // pushes before this one were dropped

	// Watched follows a [Watch] when the job ends. It has only the ID, and is never dropped.
	Watched EventKind = "watched"
)

// AppendEvent writes a push.
func AppendEvent(dst []byte, e *Event) []byte {
	dst = append(strconv.AppendInt(append(dst, '>'), 5, 10), '\r', '\n')
	dst = resp.AppendBulkString(resp.AppendBulkString(dst, string(e.Kind)), e.Queue)
	dst = resp.AppendBulkString(resp.AppendBulkString(dst, e.ID), string(e.State))
	return resp.AppendBulk(dst, e.Output)
}

// ReadEvent reads a push. A kind that this version does not know is to be ignored.
func ReadEvent(frame []byte) (e Event, err error) {
	r := resp.NewReader(frame)
	f := open(&r)
	e.Kind, e.Queue, e.ID, e.State = EventKind(f.text()), f.text(), f.text(), State(f.text())
	e.Output = append(e.Output, f.bytes()...)
	return e, f.close()
}
