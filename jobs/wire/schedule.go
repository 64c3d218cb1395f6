package wire

import (
	"cmp"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// These requests control when jobs run.
type (
	// Snooze ends a run without counting it as a try. The job is ready again after Delay, so a zero
	// Delay releases it at once. A nonzero Delay also moves the job
	// behind the ready jobs of its priority.
	Snooze struct {
		ID    string
		Token uint64
		Delay time.Duration
	}
	// FailAfter is a FAIL whose Delay replaces the job's backoff for this retry.
	FailAfter struct {
		ID     string
		Token  uint64
		Output []byte
		Delay  time.Duration
	}
	// Reschedule sets the due time of a waiting job. A zero Due means now.
	Reschedule struct {
		ID        string
		Due       time.Time
		RequestID string
	}
	// CancelOnce is a CANCEL with a request id. If it is resent, it cannot cancel a newer job that
	// has taken the same job ID.
	CancelOnce struct{ ID, RequestID string }
	// Limit sets both limits of a queue.
	Limit struct {
		Queue string
		QueueLimits
		RequestID string
	}
)

// QueueLimits restrict the leases from one queue, over all workers. Zero means no limit.
type QueueLimits struct {
	Running int     // maximum number of jobs leased at once
	Rate    float64 // starts per second, from MinRate to MaxRate
}

func (q Snooze) Append(dst []byte) []byte {
	dst = resp.AppendBulkUint(resp.AppendBulkString(begin(dst, 4, "SNOOZE"), q.ID), q.Token)
	return appendInt(dst, nonzeroMillis(q.Delay))
}

func (q FailAfter) Append(dst []byte) []byte {
	dst = Finish{q.ID, q.Token, true, q.Output}.appendFields(resp.AppendArrayHeader(dst, 6))
	return appendInt(resp.AppendBulkString(dst, "DELAY"), nonzeroMillis(q.Delay))
}

func (q Reschedule) Append(dst []byte) []byte {
	dst = appendInt(resp.AppendBulkString(begin(dst, 5, "RESCHEDULE"), q.ID), Millis(q.Due))
	return appendOption(dst, "ID", q.RequestID)
}

func (q CancelOnce) Append(dst []byte) []byte {
	return appendOption(resp.AppendBulkString(begin(dst, 4, "CANCEL"), q.ID), "ID", q.RequestID)
}

func (q Limit) Append(dst []byte) []byte {
	dst = q.QueueLimits.append(resp.AppendBulkString(begin(dst, 6, "LIMIT"), q.Queue))
	return appendOption(dst, "ID", q.RequestID)
}

func (l QueueLimits) append(dst []byte) []byte {
	return resp.AppendBulkString(appendInt(dst, int64(l.Running)), formatRate(l.Rate))
}

func (f *fields) queueLimits() (l QueueLimits) {
	l.Running = int(f.int())
	if f.more() {
		l.Rate = f.rate()
	}
	return l
}

// readFinish reads a DONE, or a FAIL with or without a delay.
func readFinish(f *fields, failed bool) Request {
	q := Finish{f.text(), f.uint(), failed, f.bytes()}
	if !failed || f.left == 0 {
		return q
	}
	var request Request = q
	var reason *string
	f.options([]option{
		{"DELAY", func() { request = FailAfter{q.ID, q.Token, q.Output, f.duration()} }},
		{"REASON", func() { reason = new(f.text()) }},
	})
	return withReason(request, reason)
}

func (q Limit) check() error {
	if q.Rate != 0 && !(q.Rate >= MinRate && q.Rate <= MaxRate) { // written so that NaN is rejected too
		return Refuse(Invalid, "rate is %v: want %v to %d starts per second, or 0 for no limit", q.Rate, MinRate, MaxRate)
	}
	return cmp.Or(checkQueue(q.Queue), within("running", int64(q.Running), 0, MaxRunning), checkRequestID(q.RequestID))
}

func checkDelay(d time.Duration) error {
	return within("delay-ms", d.Milliseconds(), 0, MaxDelay.Milliseconds())
}
