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

// reportWriter writes the report, one Note per JSON line. It is not safe for concurrent use.
type reportWriter struct {
	w *bufio.Writer
	e *json.Encoder
}

func newReportWriter(w io.Writer) *reportWriter {
	b := bufio.NewWriter(w)
	return &reportWriter{w: b, e: json.NewEncoder(b)}
}

func (n *reportWriter) write(note Note) error { return n.e.Encode(note) }

func (n *reportWriter) flush() error { return n.w.Flush() }
