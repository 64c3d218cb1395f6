package wire

import (
	"slices"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// Request is implemented by every request type in this package. Append appends the whole encoded
// request to dst and returns the result.
type Request interface{ Append(dst []byte) []byte }

type (
	Hello  struct{ Secret string } // Secret is empty if the server needs none
	Ping   struct{}
	Submit struct {
		Job
		Since time.Time // time of the first attempt, the same in all retries; if zero, the reply is never EXPIRED
		// Replace is an optional request id that lets the job replace an ended job with the same
		// ID. The reply is CONFLICT if that job has not ended, and EXISTS only for a retry of this
		// request. Replace must be unique among the requests for this job ID.
		Replace string
	}
	Get  struct{ ID string }
	List struct {
		Queue string // empty means all queues
		State State  // empty means all states
		After uint64 // Page.Next of the previous page; 0 for the first page
		Count int    // maximum number of jobs; 0 means 100
		Full  bool   // include payloads and whole outputs; a page is then cut off at a few megabytes

		Newest   bool // in reverse order of submission
		Retrying bool // only waiting jobs that have a failed try
	}
	Cancel struct{ ID string }
	Retry  struct{ ID string }
	Lease  struct {
		Queue  string
		Worker string // human-readable worker name
		Count  int    // maximum number of jobs
		For    time.Duration
		Wait   time.Duration // how long to wait for the first job; 0 means no wait
	}
	// LeaseOnce is a LEASE with options.
	LeaseOnce struct {
		Lease
		// ID makes the request idempotent: a retry with the same ID gets the same jobs. It must be
		// unique to the request; empty = none.
		ID string
		// Confirm promises that the worker sends a RENEW before it begins a job's last try (Runs ==
		// Tries). If the lease expires without that RENEW, the try is not counted.
		Confirm bool
	}
	Renew struct {
		ID    string
		Token uint64
		For   time.Duration // new lease duration, measured from now
	}
	Finish struct { // Finish is the DONE or FAIL request
		ID     string
		Token  uint64
		Failed bool
		Output []byte
	}
	Join      struct{ Member }
	Heartbeat struct{}
	// GetBrief is Get without payload and output.
	GetBrief struct{ ID string }
	// ListNoOutput is like List, but omits outputs even if Full is set.
	ListNoOutput List
	// GetStats asks for Stats. Brief omits Queues, Members and Paused.
	GetStats struct{ Brief bool }
)

// Member describes a client that registers with JOIN.
type Member struct {
	Name string   // if two connections share a name, both get events, and Stats lists the later one
	Info string   // human-readable details, such as role, host, process and version
	Work []string // queues for which the member receives Work events
	Ends []string // queues for which the member receives End events
}

func begin(dst []byte, n int, word string) []byte {
	return resp.AppendBulkString(resp.AppendArrayHeader(dst, n), word)
}

func (q Hello) Append(dst []byte) []byte {
	if q.Secret == "" {
		return resp.AppendBulkString(begin(dst, 2, "HELLO"), Protocol)
	}
	dst = resp.AppendBulkString(begin(dst, 4, "HELLO"), Protocol)
	return resp.AppendBulkString(resp.AppendBulkString(dst, "AUTH"), q.Secret)
}

func (q Ping) Append(dst []byte) []byte      { return begin(dst, 1, "PING") }
func (q Heartbeat) Append(dst []byte) []byte { return begin(dst, 1, "HB") }
func (q GetStats) Append(dst []byte) []byte {
	if q.Brief {
		return appendInt(resp.AppendBulkString(begin(dst, 3, "STATS"), "BRIEF"), 1)
	}
	return begin(dst, 1, "STATS")
}
func (q Get) Append(dst []byte) []byte { return resp.AppendBulkString(begin(dst, 2, "GET"), q.ID) }
func (q GetBrief) Append(dst []byte) []byte {
	dst = resp.AppendBulkString(begin(dst, 4, "GET"), q.ID)
	return appendInt(resp.AppendBulkString(dst, "BRIEF"), 1)
}
func (q Cancel) Append(dst []byte) []byte {
	return resp.AppendBulkString(begin(dst, 2, "CANCEL"), q.ID)
}
func (q Retry) Append(dst []byte) []byte { return resp.AppendBulkString(begin(dst, 2, "RETRY"), q.ID) }

// Append encodes the request without validating it; see [Job.Validate].
func (q Submit) Append(dst []byte) []byte {
	options := [...]struct {
		word string
		n    int64
	}{
		{"PRIORITY", int64(q.Priority)}, {"DUE", Millis(q.Due)}, {"TRIES", int64(q.Tries)},
		{"BACKOFF", q.Backoff.Milliseconds()}, {"SINCE", Millis(q.Since)}, {"TIMEOUT", nonzeroMillis(q.Timeout)},
	}
	n := 4
	if q.Replace != "" {
		n += 2
	}
	for _, o := range options {
		if o.n != 0 {
			n += 2
		}
	}
	dst = resp.AppendBulkString(begin(dst, n, "SUBMIT"), q.ID)
	dst = resp.AppendBulk(resp.AppendBulkString(dst, q.Queue), q.Payload)
	for _, o := range options {
		if o.n != 0 {
			dst = appendInt(resp.AppendBulkString(dst, o.word), o.n)
		}
	}
	if q.Replace != "" {
		dst = appendOption(dst, "REPLACE", q.Replace)
	}
	return dst
}

func (q List) Append(dst []byte) []byte         { return q.append(dst) }
func (q ListNoOutput) Append(dst []byte) []byte { return List(q).append(dst, "NOOUTPUT") }

// append encodes the request with the given extra flags. It omits unset flags.
func (q List) append(dst []byte, flags ...string) []byte {
	if q.Newest {
		flags = append(flags, "NEWEST")
	}
	if q.Retrying {
		flags = append(flags, "RETRYING")
	}
	dst = begin(dst, 11+2*len(flags), "LIST")
	for _, flag := range flags {
		dst = appendOption(dst, flag, "1")
	}
	dst = resp.AppendBulkString(resp.AppendBulkString(dst, "QUEUE"), q.Queue)
	dst = resp.AppendBulkString(resp.AppendBulkString(dst, "STATE"), string(q.State))
	dst = resp.AppendBulkUint(resp.AppendBulkString(dst, "AFTER"), q.After)
	dst = appendInt(resp.AppendBulkString(dst, "COUNT"), int64(q.Count))
	full := int64(0)
	if q.Full {
		full = 1
	}
	return appendInt(resp.AppendBulkString(dst, "FULL"), full)
}

func (q Renew) Append(dst []byte) []byte {
	dst = resp.AppendBulkUint(resp.AppendBulkString(begin(dst, 4, "RENEW"), q.ID), q.Token)
	return appendInt(dst, q.For.Milliseconds())
}

func (q Join) Append(dst []byte) []byte {
	dst = begin(dst, 3+2*len(q.Work)+2*len(q.Ends), "JOIN")
	dst = resp.AppendBulkString(resp.AppendBulkString(dst, q.Name), q.Info)
	for _, queue := range q.Work {
		dst = resp.AppendBulkString(resp.AppendBulkString(dst, "WORK"), queue)
	}
	for _, queue := range q.Ends {
		dst = resp.AppendBulkString(resp.AppendBulkString(dst, "ENDS"), queue)
	}
	return dst
}

// ReadRequest decodes and validates one complete frame. Payloads and outputs alias the frame, and
// strings are copied. An error is a *Refusal to send as the reply; the following frames can still
// be read.
func ReadRequest(frame []byte) (Request, error) { return parse(frame, check) }

// ParseRequest is like [ReadRequest] but does not check the limits. It is for requests that were
// accepted earlier, perhaps under other limits.
func ParseRequest(frame []byte) (Request, error) {
	return parse(frame, func(Request) error { return nil })
}

func parse(frame []byte, check func(Request) error) (Request, error) {
	r := resp.NewReader(frame)
	f := open(&r)
	word := strings.ToUpper(f.text())
	args := f.left
	q, known := read(word, &f)
	switch {
	case f.err != nil:
		return nil, invalidRequest(word, f.err)
	case !known:
		return nil, Refuse(Invalid, "no such command: %.20q", word)
	case args < minArgs[word]:
		return nil, Refuse(Invalid, "%s has %d arguments: want at least %d", word, args, minArgs[word])
	case f.left > 0:
		return nil, Refuse(Invalid, "%s has an unexpected argument: %.20q", word, f.text())
	}
	if err := check(q); err != nil {
		return nil, invalidRequest(word, err)
	}
	return q, nil
}

// invalidRequest prefixes err with the command, without repeating its error code.
func invalidRequest(command string, err error) error {
	if r, ok := err.(*Refusal); ok {
		return Refuse(Invalid, "%s: %s", command, r.Text)
	}
	return Refuse(Invalid, "%s: %v", command, err)
}

// minArgs maps each command to its minimum number of arguments.
var minArgs = map[string]int{
	"HELLO": 1, "SUBMIT": 3, "GET": 1, "CANCEL": 1, "RETRY": 1, "LEASE": 5, "RENEW": 3, "DONE": 3, "FAIL": 3, "JOIN": 2,
	"ABORT": 3, "PAUSE": 1, "RESUME": 1, "RETAIN": 2, "RETRYALL": 1, "CANCELALL": 1,
	"SNOOZE": 3, "RESCHEDULE": 2, "LIMIT": 3, "LIMITS": 1, "SETLIMITS": 1, "WATCH": 1, "UNWATCH": 1,
}

func read(word string, f *fields) (q Request, known bool) {
	switch word {
	case "HELLO":
		var h Hello
		if version := f.text(); version != Protocol && f.err == nil {
			f.err = Refuse(Invalid, "protocol %.20q is not supported: want %s", version, Protocol)
		}
		f.options([]option{{"AUTH", func() { h.Secret = f.text() }}})
		return h, true
	case "PING":
		return Ping{}, true
	case "SUBMIT":
		j := Submit{Job: Job{ID: f.text(), Queue: f.text(), Payload: f.bytes()}}
		if f.left > 0 {
			f.options([]option{
				{"PRIORITY", func() { j.Priority = int(f.int()) }},
				{"DUE", func() { j.Due = f.time() }},
				{"TRIES", func() { j.Tries = int(f.int()) }},
				{"BACKOFF", func() { j.Backoff = f.duration() }},
				{"SINCE", func() { j.Since = f.time() }},
				{"TIMEOUT", func() { j.Timeout = f.duration() }},
				{"REPLACE", func() {
					j.Replace = f.text()
					if j.Replace == "" && f.err == nil {
						f.err = Refuse(Invalid, "REPLACE needs a request id")
					}
				}},
			})
		}
		return j, true
	case "GET":
		id, brief := f.text(), false
		if f.left == 2 {
			f.options([]option{{"BRIEF", func() { brief = f.int() != 0 }}})
		}
		if brief {
			return GetBrief{id}, true
		}
		return Get{id}, true
	case "LIST":
		var l List
		var noOutput bool
		f.options([]option{
			{"QUEUE", func() { l.Queue = f.text() }},
			{"STATE", func() { l.State = State(f.text()) }},
			{"AFTER", func() { l.After = f.uint() }},
			{"COUNT", func() { l.Count = int(f.int()) }},
			{"FULL", func() { l.Full = f.int() != 0 }},
			{"NOOUTPUT", func() { noOutput = f.int() != 0 }},
			{"NEWEST", func() { l.Newest = f.int() != 0 }},
			{"RETRYING", func() { l.Retrying = f.int() != 0 }},
		})
		if noOutput {
			return ListNoOutput(l), true
		}
		return l, true
	case "CANCEL":
		if f.left > 1 {
			return CancelOnce{f.text(), f.requestID()}, true
		}
		return Cancel{f.text()}, true
	case "RETRY":
		if f.left > 1 {
			return RetryOnce{f.text(), f.requestID()}, true
		}
		return Retry{f.text()}, true
	case "RETRYALL", "CANCELALL":
		return readBulk(f, word == "CANCELALL"), true
	case "PAUSE", "RESUME":
		return Pause{f.text(), word == "RESUME", f.requestID()}, true
	case "RETAIN":
		return Retain{Retention{f.duration(), f.duration()}, f.requestID()}, true
	case "LEASE":
		return readLease(f), true
	case "ABORT":
		return readAbort(f), true
	case "RENEW":
		return Renew{f.text(), f.uint(), f.duration()}, true
	case "DONE", "FAIL":
		return readFinish(f, word == "FAIL"), true
	case "SNOOZE":
		return Snooze{f.text(), f.uint(), f.duration()}, true
	case "RESCHEDULE":
		return Reschedule{f.text(), f.time(), f.requestID()}, true
	case "LIMIT":
		return Limit{f.text(), f.queueLimits(), f.requestID()}, true
	case "LIMITS":
		return GetLimits{f.text()}, true
	case "SETLIMITS":
		return readSetLimits(f), true
	case "WATCH":
		return Watch{f.text()}, true
	case "UNWATCH":
		var q Unwatch
		for f.more() {
			q.IDs = append(q.IDs, f.text())
		}
		return q, true
	case "JOIN":
		m := Member{Name: f.text(), Info: f.text()}
		f.options([]option{
			{"WORK", func() { m.Work = append(m.Work, f.text()) }},
			{"ENDS", func() { m.Ends = append(m.Ends, f.text()) }},
		})
		return Join{m}, true
	case "HB":
		return Heartbeat{}, true
	case "STATS":
		var q GetStats
		f.options([]option{{"BRIEF", func() { q.Brief = f.int() != 0 }}})
		return q, true
	}
	return nil, false
}

// option pairs an option keyword with the function that reads its value. Options are passed as a
// slice because, unlike a map, it stays on the stack.
type option struct {
	word string
	read func()
}

// options reads the remaining fields as keyword and value pairs. An unknown keyword or a missing
// value is an error.
func (f *fields) options(known []option) {
	for f.more() {
		word := f.bytes()
		i := slices.IndexFunc(known, func(o option) bool { return o.word == string(word) })
		if i < 0 {
			upper := strings.ToUpper(string(word))
			i = slices.IndexFunc(known, func(o option) bool { return o.word == upper })
		}
		if i < 0 || f.left == 0 {
			f.err = Refuse(Invalid, "%.20q is not an option, or has no value", word)
			return
		}
		known[i].read()
	}
}
