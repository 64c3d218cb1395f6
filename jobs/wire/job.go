package wire

import (
	"errors"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// Job is a unit of work as it is submitted. ID and Queue are required.
type Job struct {
	ID       string
	Queue    string
	Payload  []byte
	Priority int           // -1000 to 1000; higher priorities are leased first, then older jobs
	Due      time.Time     // earliest time to run; zero = now
	Tries    int           // maximum number of runs; 0 = DefaultTries
	Backoff  time.Duration // delay before the first retry, doubled for each later one; 0 = DefaultBackoff
	Timeout  time.Duration // a run that takes longer fails; 0 = none
}

// Validate checks the job's fields and returns all errors, joined.
func (j *Job) Validate() error {
	var errs []error
	bad := func(is bool, format string, args ...any) {
		if is {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	bad(j.ID == "" || len(j.ID) > MaxID, "id has %d bytes: want 1 to %d", len(j.ID), MaxID)
	bad(j.Queue == "" || len(j.Queue) > MaxID, "queue has %d bytes: want 1 to %d", len(j.Queue), MaxID)
	bad(len(j.Payload) > MaxPayload, "payload has %d bytes: want at most %d", len(j.Payload), MaxPayload)
	bad(j.Priority < -1000 || j.Priority > 1000, "priority is %d: want -1000 to 1000", j.Priority)
	bad(Millis(j.Due) < 0, "due is before 1970")
	bad(j.Tries < 0 || j.Tries > MaxTries, "tries is %d: want 1 to %d", j.Tries, MaxTries)
	bad(j.Backoff < 0 || j.Backoff > MaxBackoff, "backoff is %v: want at most %v", j.Backoff, MaxBackoff)
	bad(j.Timeout < 0 || j.Timeout > MaxTimeout, "timeout is %v: want 0 to %v", j.Timeout, MaxTimeout)
	return errors.Join(errs...)
}

// State is the stage of a job's life cycle.
type State string

const (
	Waiting  State = "waiting" // waiting for its due time or for a worker
	Running  State = "running"
	Done     State = "done"
	Failed   State = "failed" // its last permitted run failed
	Canceled State = "canceled"
)

// HasEnded reports whether s is a final state, in which the job does not run again unless it is
// retried manually.
func (s State) HasEnded() bool { return s == Done || s == Failed || s == Canceled }

// Record is a stored job with its state, lease and output.
type Record struct {
	Job              // for a job that waits for a retry, Due is the time of the retry
	State  State     //
	Index  uint64    // sequence number, in submission order; never reused
	Token  uint64    // fencing token of its lease, while it runs
	Until  time.Time // when the lease expires, while the job runs
	Runs   int       // number of runs started, excluding those that were snoozed or released
	Worker string    // the worker that last leased it
	Output []byte    // result or error output of the last finished run

	// Each of these four times is zero if its event has not happened, or happened before cluster
	// version 4.
	Submitted    time.Time
	Started      time.Time // start of the latest run
	Ended        time.Time
	FailingSince time.Time // the first failure since the job was submitted or retried manually; zero once it is done
	// Errors are the last MaxErrors failed runs, oldest first. A LIST request without List.Full
	// returns only the last one. Errors is empty in the reply to a LEASE, and in replies that omit
	// outputs.
	Errors []RunError
}

// RunError is a run that failed or timed out, or whose lease expired.
type RunError struct {
	Run    int // run number, which restarts at 1 after a manual retry
	At     time.Time
	Worker string
	Output []byte // the last ListOutput bytes of the run's output
	// Reason is how the run ended, such as "signal: killed". It is empty
	// if the worker gave no reason, for example because Output already explains the failure.
	Reason string
}

func (j *Record) hasHistory() bool {
	return !j.Submitted.IsZero() || !j.Started.IsZero() || !j.Ended.IsZero() || !j.FailingSince.IsZero() || len(j.Errors) > 0
}

// AppendRecord appends the encoding of one job, as used inside replies.
func AppendRecord(dst []byte, j *Record) []byte {
	n := 14 // number of fields; later ones are omitted if zero, so that snapshots of earlier versions keep their format
	if j.hasHistory() {
		n = 20
	} else if j.Timeout != 0 {
		n = 15
	}
	dst = resp.AppendArrayHeader(dst, n)
	dst = resp.AppendBulkString(dst, j.ID)
	dst = resp.AppendBulkString(dst, j.Queue)
	dst = resp.AppendBulk(dst, j.Payload)
	dst = appendInt(dst, int64(j.Priority))
	dst = appendInt(dst, Millis(j.Due))
	dst = appendInt(dst, int64(j.Tries))
	dst = appendInt(dst, j.Backoff.Milliseconds())
	dst = resp.AppendBulkString(dst, string(j.State))
	dst = resp.AppendBulkUint(dst, j.Index)
	dst = resp.AppendBulkUint(dst, j.Token)
	dst = appendInt(dst, Millis(j.Until))
	dst = appendInt(dst, int64(j.Runs))
	dst = resp.AppendBulkString(dst, j.Worker)
	dst = resp.AppendBulk(dst, j.Output)
	if n == 14 {
		return dst
	}
	dst = appendInt(dst, nonzeroMillis(j.Timeout))
	if n == 15 {
		return dst
	}
	dst = appendInt(appendInt(dst, Millis(j.Submitted)), Millis(j.Started))
	dst = appendInt(appendInt(dst, Millis(j.Ended)), Millis(j.FailingSince))
	dst = resp.AppendArrayHeader(dst, len(j.Errors))
	for _, e := range j.Errors {
		n = 4
		if e.Reason != "" {
			n = 5
		}
		dst = appendInt(appendInt(resp.AppendArrayHeader(dst, n), int64(e.Run)), Millis(e.At))
		dst = resp.AppendBulk(resp.AppendBulkString(dst, e.Worker), e.Output)
		if n == 5 {
			dst = resp.AppendBulkString(dst, e.Reason)
		}
	}
	return dst
}

// ReadRecord decodes one job written by [AppendRecord]. The result does not alias r's buffer.
func ReadRecord(r *resp.Reader) (j Record, err error) {
	f := open(r)
	j.ID, j.Queue = f.text(), f.text()
	j.Payload = append(j.Payload, f.bytes()...)
	j.Priority = int(f.int())
	j.Due = f.time()
	j.Tries = int(f.int())
	j.Backoff = f.duration()
	j.State = State(f.text())
	j.Index = f.uint()
	j.Token = f.uint()
	j.Until = f.time()
	j.Runs, j.Worker = int(f.int()), f.text()
	j.Output = append(j.Output, f.bytes()...)
	j.Timeout = f.duration()
	j.Submitted = f.time()
	j.Started = f.time()
	j.Ended = f.time()
	j.FailingSince = f.time()
	f.each(func(r *resp.Reader) error {
		f := open(r)
		j.Errors = append(j.Errors, RunError{int(f.int()), f.time(), f.text(), append([]byte(nil), f.bytes()...), f.text()})
		return f.close()
	})
	return j, f.close()
}
