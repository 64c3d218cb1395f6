package submit

import (
	"bufio"
	"encoding/json"
	"io"
)

// Note is one line of the report. It describes a corrupt input line, or a job that failed or was
// lost.
type Note struct {
	Line  int64  `json:"line"`
	ID    string `json:"id"`   // empty when the line is corrupt or lost
	Fate  string `json:"fate"` // answered (the server refused it), not sent, maybe executed, corrupt, lost
	Error string `json:"error"`
}

// notes writes the report, one Note per JSON line. It is not safe for concurrent use.
type notes struct {
	w *bufio.Writer
	e *json.Encoder
}

func newNotes(w io.Writer) *notes {
	b := bufio.NewWriter(w)
	return &notes{w: b, e: json.NewEncoder(b)}
}

func (n *notes) write(note Note) error { return n.e.Encode(note) }

func (n *notes) flush() error { return n.w.Flush() }
