package wire

import (
	"cmp"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// These are requests of operators. A RequestID makes a request idempotent: a retry
// gets the first reply and changes nothing. The id is optional, and must be unique to the request.
type (
	// RetryOnce is a RETRY with a request id.
	RetryOnce struct{ ID, RequestID string }
	// Pause is the PAUSE or RESUME request. A paused queue accepts jobs but leases none.
	Pause struct {
		Queue     string
		Resume    bool
		RequestID string
	}
	// Retain sets the cluster's retention. A zero duration leaves that setting unchanged.
	Retain struct {
		Retention
		RequestID string
	}
	// Bulk is one step of RETRYALL or CANCELALL. The reply is a [Progress].
	Bulk struct {
		Filter
		Cancel      bool
		After, Last uint64 // Next and Last from the previous step's Progress; 0 in the first step
		RequestID   string
	}
)

// Retention is how long ended jobs, and therefore their ids, are kept. Each duration is between
// [Keep] and [MaxKeep].
type Retention struct {
	Done   time.Duration // done and canceled jobs; default Keep
	Failed time.Duration // default KeepFailed
}

// Filter selects the jobs of a bulk operation.
type Filter struct {
	Queue string // empty means all queues
	State State  // state of the jobs to select; default: failed for a retry, waiting and running for a cancel
}

// Progress is the reply to a [Bulk] step.
type Progress struct {
	Changed int    // number of jobs changed in this step
	Next    uint64 // Bulk.After for the next step; 0 if this was the last step
	Last    uint64 // jobs with a higher index were submitted after the first step, and are skipped
}

// AppendProgress writes the reply to a Bulk.
func AppendProgress(dst []byte, p Progress) []byte {
	dst = appendInt(resp.AppendArrayHeader(dst, 3), int64(p.Changed))
	return resp.AppendBulkUint(resp.AppendBulkUint(dst, p.Next), p.Last)
}

// ReadProgress reads the reply to a Bulk.
func ReadProgress(frame []byte) (Progress, error) {
	r := resp.NewReader(frame)
	f := open(&r)
	p := Progress{Changed: int(f.int()), Next: f.uint(), Last: f.uint()}
	return p, asRefusal(f.close())
}

func (q RetryOnce) Append(dst []byte) []byte {
	return appendOption(resp.AppendBulkString(begin(dst, 4, "RETRY"), q.ID), "ID", q.RequestID)
}

func (q Pause) Append(dst []byte) []byte {
	word := "PAUSE"
	if q.Resume {
		word = "RESUME"
	}
	return appendOption(resp.AppendBulkString(begin(dst, 4, word), q.Queue), "ID", q.RequestID)
}

func (q Retain) Append(dst []byte) []byte {
	dst = appendInt(appendInt(begin(dst, 5, "RETAIN"), nonzeroMillis(q.Done)), nonzeroMillis(q.Failed))
	return appendOption(dst, "ID", q.RequestID)
}

func (q Bulk) Append(dst []byte) []byte {
	word := "RETRYALL"
	if q.Cancel {
		word = "CANCELALL"
	}
	dst = appendOption(resp.AppendBulkString(begin(dst, 10, word), q.Queue), "STATE", string(q.State))
	dst = resp.AppendBulkUint(resp.AppendBulkString(dst, "AFTER"), q.After)
	dst = resp.AppendBulkUint(resp.AppendBulkString(dst, "LAST"), q.Last)
	return appendOption(dst, "ID", q.RequestID)
}

func readBulk(f *fields, cancel bool) Bulk {
	q := Bulk{Filter: Filter{Queue: f.text()}, Cancel: cancel}
	f.options([]option{
		{"STATE", func() { q.State = State(f.text()) }},
		{"AFTER", func() { q.After = f.uint() }},
		{"LAST", func() { q.Last = f.uint() }},
		{"ID", func() { q.RequestID = f.text() }},
	})
	return q
}

// requestID reads the options of a command whose only option is ID.
func (f *fields) requestID() (id string) {
	f.options([]option{{"ID", func() { id = f.text() }}})
	return id
}

func (q Retain) check() error {
	for _, d := range []time.Duration{q.Done, q.Failed} {
		if d != 0 && (d < Keep || d > MaxKeep) {
			return Refuse(Invalid, "retention is %v: want %v (the deduplication window) to %v", d, Keep, MaxKeep)
		}
	}
	return checkRequestID(q.RequestID)
}

func (q Bulk) check() error {
	switch {
	case q.State == "" || q.State == Failed:
	case !q.Cancel:
		return Refuse(Invalid, "state is %.20q: only failed jobs can be retried", q.State)
	case q.State != Waiting && q.State != Running:
		return Refuse(Invalid, "state is %.20q: want waiting, running or failed", q.State)
	}
	return cmp.Or(within("queue name length", int64(len(q.Queue)), 0, MaxID), checkRequestID(q.RequestID))
}
