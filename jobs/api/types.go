package api

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/fdengine/fullduplex/jobs/internal/text"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// job is the JSON form of a submitted job.
type job struct {
	ID       string          `json:"id,omitempty"`
	Queue    string          `json:"queue,omitempty"`
	Payload  json.RawMessage `json:"payload,omitempty"`
	Priority int             `json:"priority,omitempty"`
	Due      time.Time       `json:"due,omitzero"`
	Tries    int             `json:"tries,omitempty"`
	Backoff  millis          `json:"backoff_ms,omitempty"`
	Timeout  millis          `json:"timeout_ms"`
}

// record is the JSON form of a stored job, with its state and history.
type record struct {
	job
	URLID  string     `json:"url_id"` // percent-encoded, so exact even if the id is not UTF-8
	State  wire.State `json:"state,omitempty"`
	Index  uint64     `json:"index,omitempty"`
	Runs   int        `json:"runs,omitempty"`
	Worker string     `json:"worker,omitempty"`
	Output string     `json:"output,omitempty"`
	outputNotes

	URLQueue string `json:"url_queue,omitempty"` // set if the queue's name is not UTF-8

	Submitted    time.Time  `json:"submitted,omitzero"`
	Started      time.Time  `json:"started,omitzero"`
	Ended        time.Time  `json:"ended,omitzero"`
	FailingSince time.Time  `json:"failing_since,omitzero"`
	Errors       []runError `json:"errors,omitempty"`
}

type runError struct {
	Run    int       `json:"run"`
	At     time.Time `json:"at"`
	Worker string    `json:"worker"`
	Output string    `json:"output"`
	Reason string    `json:"reason,omitempty"`
	outputNotes
}

// outputNotes tell how the field "output" differs from the stored output.
type outputNotes struct {
	Excerpt bool `json:"output_truncated,omitempty"` // it fills the room of a list or an error, so its start may be missing
	Altered bool `json:"output_altered,omitempty"`   // it has U+FFFD for bytes that are not UTF-8
}

// excerpt returns the JSON form of the end of an output, which is all that lists and errors have.
func excerpt(output []byte) (string, outputNotes) {
	full := len(output) == wire.ListOutput
	if full {
		output = text.FromCharacter(output)
	}
	return string(output), outputNotes{full, !utf8.Valid(output)}
}

// detail is a record plus the payload and output in base64, because JSON values and strings cannot
// carry arbitrary bytes.
type detail struct {
	record
	PayloadBase64 string `json:"payload_base64"`
	OutputBase64  string `json:"output_base64"`
}

func fromDetail(j *wire.Record) detail {
	return detail{fromRecord(j), base64.StdEncoding.EncodeToString(j.Payload), base64.StdEncoding.EncodeToString(j.Output)}
}

// WriteJob writes j as one line of JSON, in the format of GET /jobs/{id}.
func WriteJob(w io.Writer, j *wire.Record) error { return text.WriteJSON(w, fromDetail(j)) }

type jobPage struct {
	Next uint64   `json:"next"`
	Jobs []record `json:"jobs"`
}

// fitsInResponse reports whether the valid JSON payload stays within the 10,000 levels that package json
// allows, if it stands as deep as a response puts it: in a job, in an array, in an object.
func fitsInResponse(payload []byte) bool {
	const levels, around = 10_000, len(`{[{`)
	return bytes.Count(payload, []byte("["))+bytes.Count(payload, []byte("{")) <= levels-around ||
		json.Valid(slices.Concat([]byte("[[["), payload, []byte("]]]")))
}

func fromRecord(j *wire.Record) record {
	payload := json.RawMessage(j.Payload)
	if len(payload) > 0 && (!json.Valid(payload) || !fitsInResponse(payload)) {
		payload, _ = json.Marshal(string(j.Payload)) // marshaling a string cannot fail
	}
	var failures []runError
	for _, e := range j.Errors {
		output, notes := excerpt(e.Output)
		failures = append(failures, runError{e.Run, clampDate(e.At), e.Worker, output, e.Reason, notes})
	}

	r := record{
		job:   job{j.ID, j.Queue, payload, j.Priority, clampDate(j.Due), j.Tries, toMillis(j.Backoff), toMillis(j.Timeout)},
		URLID: escape(j.ID),
		State: j.State, Index: j.Index, Runs: j.Runs, Worker: j.Worker, Output: string(j.Output),
		Submitted: clampDate(j.Submitted), Started: clampDate(j.Started), Ended: clampDate(j.Ended),
		FailingSince: clampDate(j.FailingSince), Errors: failures,
	}
	r.Altered = !utf8.Valid(j.Output)
	if !utf8.ValidString(j.Queue) {
		r.URLQueue = escape(j.Queue)
	}
	return r
}

func fromListed(j *wire.Record) record {
	r := fromRecord(j)
	r.Output, r.outputNotes = excerpt(j.Output)
	return r
}

// escape percent-encodes a name for a path or a query.
func escape(name string) string { return strings.ReplaceAll(url.QueryEscape(name), "+", "%20") }

// clampDate returns the nearest time from 1970 on that RFC 3339, with its four-digit year, can
// express. The zero time is kept.
func clampDate(t time.Time) time.Time {
	first, last := time.Unix(0, 0).UTC(), time.Date(9999, 12, 31, 23, 59, 59, 999e6, time.UTC)
	switch {
	case t.Before(first) && !t.IsZero():
		return first
	case t.After(last):
		return last
	case t.Year() > last.Year(): // the year has five digits in t's own time zone, but four in UTC
		return t.UTC()
	}
	return t
}

type health struct {
	Status string `json:"status"`
}

type stats struct {
	Primary   string    `json:"primary"`
	Term      uint64    `json:"term"`
	Version   int       `json:"version"`
	Nodes     []string  `json:"nodes"`
	Queues    []queue   `json:"queues"`
	Workers   []worker  `json:"workers"`
	Retention retention `json:"retention"`

	Unreachable []string `json:"unreachable"`
	Full        string   `json:"full,omitempty"`
}

type queue struct {
	Name      string    `json:"name"`
	URLName   string    `json:"url_name"`
	Paused    bool      `json:"paused"`
	Waiting   int       `json:"waiting"`
	Delayed   int       `json:"delayed"`
	Running   int       `json:"running"`
	Failed    int       `json:"failed"`
	Submitted uint64    `json:"submitted"`
	Done      uint64    `json:"done"`
	Failures  uint64    `json:"failures"`
	Oldest    time.Time `json:"oldest,omitzero"`

	Retrying     int       `json:"retrying"`
	FailingSince time.Time `json:"failing_since,omitzero"`
	Limits       limits    `json:"limits"`
}

type worker struct {
	Name  string    `json:"name"`
	Role  string    `json:"role"`
	Info  string    `json:"info"`
	Addr  string    `json:"addr"`
	Since time.Time `json:"since"`
}

func fromStats(s *wire.Stats) stats {
	all := stats{Primary: s.Node, Term: s.Term, Nodes: s.Nodes, Queues: make([]queue, len(s.Queues)), Workers: make([]worker, len(s.Members))}
	all.Version, all.Retention = s.Version, fromRetention(s.Retention)
	all.Full = s.Full
	all.Unreachable = append([]string{}, s.Unreachable...)
	for i, q := range s.Queues {
		_, paused := slices.BinarySearch(s.Paused, q.Name)
		all.Queues[i] = queue{
			Name: q.Name, URLName: escape(q.Name), Paused: paused, Waiting: q.Waiting, Delayed: q.Delayed, Running: q.Running,
			Failed: q.Failed, Submitted: q.Submitted, Done: q.Done, Failures: q.Failures, Oldest: clampDate(q.Oldest),
			Retrying: q.Retrying, FailingSince: clampDate(q.FailingSince), Limits: fromLimits(q.Limits),
		}
	}
	for i, m := range s.Members {
		all.Workers[i] = fromMember(m)
	}
	return all
}

// fromMember converts a member to its JSON form, keeping only the first word of Info. A worker
// may put its command line there, whose arguments can hold secrets.
func fromMember(m wire.Joined) worker {
	w := worker{Name: m.Name, Role: "worker", Addr: m.Addr, Since: clampDate(m.Since)}
	w.Info, _, _ = strings.Cut(m.Info, " ")
	if (m.Info == "api" || m.Info == "scheduler") && strings.HasPrefix(m.Name, m.Info+"@") {
		w.Role = m.Info
	}
	return w
}
