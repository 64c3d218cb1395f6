package api

import (
	"encoding/json"
	"net/url"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// job is what is submitted.
type job struct {
	ID       string          `json:"id,omitempty"`
	Queue    string          `json:"queue,omitempty"`
	Payload  json.RawMessage `json:"payload,omitempty"`
	Priority int             `json:"priority,omitempty"`
	Due      time.Time       `json:"due,omitzero"`
	Tries    int             `json:"tries,omitempty"`
	Backoff  int64           `json:"backoff_ms,omitempty"`
}

// record is a job as the controller has it.
type record struct {
	job
	URLID  string     `json:"url_id"` // percent-encoded, so exact even if the id is not UTF-8
	State  wire.State `json:"state,omitempty"`
	Index  uint64     `json:"index,omitempty"`
	Runs   int        `json:"runs,omitempty"`
	Worker string     `json:"worker,omitempty"`
	Output string     `json:"output,omitempty"`
}

type made struct {
	ID    string `json:"id"`
	Index uint64 `json:"index"`
}

type jobPage struct {
	Next uint64   `json:"next"`
	Jobs []record `json:"jobs"`
}

func fromRecord(j *wire.Record) record {
	payload := json.RawMessage(j.Payload)
	if len(payload) > 0 && !json.Valid(payload) {
		payload, _ = json.Marshal(string(j.Payload)) // a string can always be
	}
	return record{
		job:   job{j.ID, j.Queue, payload, j.Priority, clampDate(j.Due), j.Tries, j.Backoff.Milliseconds()},
		URLID: strings.ReplaceAll(url.QueryEscape(j.ID), "+", "%20"),
		State: j.State, Index: j.Index, Runs: j.Runs, Worker: j.Worker, Output: string(j.Output),
	}
}

// clampDate returns the nearest time from 1970 on that RFC 3339, with its four-digit year, can
// express. The zero time is kept.
func clampDate(t time.Time) time.Time {
	first, last := time.Unix(0, 0).UTC(), time.Date(9999, 12, 31, 23, 59, 59, 999e6, time.UTC)
	switch {
	case t.Before(first) && !t.IsZero():
		return first
	case t.After(last):
		return last
	case t.Year() > last.Year(): // only in its own time zone
		return t.UTC()
	}
	return t
}

type health struct {
	Status string `json:"status"`
}

type stats struct {
	Primary string   `json:"primary"`
	Term    uint64   `json:"term"`
	Nodes   []string `json:"nodes"`
	Queues  []queue  `json:"queues"`
	Workers []worker `json:"workers"`
}

type queue struct {
	Name      string    `json:"name"`
	Waiting   int       `json:"waiting"`
	Delayed   int       `json:"delayed"`
	Running   int       `json:"running"`
	Failed    int       `json:"failed"`
	Submitted uint64    `json:"submitted"`
	Done      uint64    `json:"done"`
	Failures  uint64    `json:"failures"`
	Oldest    time.Time `json:"oldest,omitzero"`
}

type worker struct {
	Name  string    `json:"name"`
	Info  string    `json:"info"`
	Addr  string    `json:"addr"`
	Since time.Time `json:"since"`
}

func fromStats(s *wire.Stats) stats {
	all := stats{Primary: s.Node, Term: s.Term, Nodes: s.Nodes, Queues: make([]queue, len(s.Queues)), Workers: make([]worker, len(s.Members))}
	for i, q := range s.Queues {
		q.Oldest = clampDate(q.Oldest)
		all.Queues[i] = queue(q)
	}
	for i, m := range s.Members {
		all.Workers[i] = worker{m.Name, m.Info, m.Addr, clampDate(m.Since)}
	}
	return all
}
