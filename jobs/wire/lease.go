package wire

import (
	"cmp"
	"time"

	"github.com/fdengine/fullduplex/proto/resp"
)

// Abort is a FAIL after which the job is not retried, even if it has tries left.
type Abort struct {
	ID     string
	Token  uint64
	Output []byte
}

func (q Abort) Append(dst []byte) []byte {
	return resp.AppendBulk(resp.AppendBulkUint(resp.AppendBulkString(begin(dst, 4, "ABORT"), q.ID), q.Token), q.Output)
}

// LeaseNext is a LEASE with further options. If none of them is set, it is encoded
// and decoded as the embedded LeaseOnce.
type LeaseNext struct {
	LeaseOnce
	// Queues names more queues to lease from, in addition to Lease.Queue. Each job comes from the
	// least recently served queue that has one ready.
	Queues []string
	// Timeout limits each run, unless the job's own timeout is shorter. Zero means no limit.
	Timeout time.Duration
	// Grace is how long the worker may take to stop a run that has timed out. It delays the moment
	// at which the server fails the run by itself.
	Grace time.Duration
	// Finish optionally reports the result of an earlier run, in the same commit as the lease. Wait
	// must then be 0. If Finish is refused, its refusal is the reply and nothing is leased.
	Finish *Finish
}

func (q Lease) Append(dst []byte) []byte     { return LeaseOnce{Lease: q}.Append(dst) }
func (q LeaseOnce) Append(dst []byte) []byte { return LeaseNext{LeaseOnce: q}.Append(dst) }

func (q LeaseNext) Append(dst []byte) []byte {
	n := 6 + 2*len(q.Queues)
	for _, present := range [...]bool{q.ID != "", q.Confirm, q.Timeout != 0, q.Grace != 0} {
		if present {
			n += 2
		}
	}
	if q.Finish != nil {
		n += 4
	}
	dst = resp.AppendBulkString(resp.AppendBulkString(begin(dst, n, "LEASE"), q.Queue), q.Worker)
	dst = appendInt(appendInt(appendInt(dst, int64(q.Count)), q.For.Milliseconds()), q.Wait.Milliseconds())
	if q.ID != "" {
		dst = appendOption(dst, "ID", q.ID)
	}
	if q.Confirm {
		dst = appendOption(dst, "CONFIRM", "1")
	}
	for _, name := range q.Queues {
		dst = appendOption(dst, "QUEUE", name)
	}
	if q.Timeout != 0 {
		dst = appendInt(resp.AppendBulkString(dst, "TIMEOUT"), nonzeroMillis(q.Timeout))
	}
	if q.Grace != 0 {
		dst = appendInt(resp.AppendBulkString(dst, "GRACE"), nonzeroMillis(q.Grace))
	}
	if q.Finish != nil {
		dst = q.Finish.appendFields(dst)
	}
	return dst
}

func (q Finish) Append(dst []byte) []byte { return q.appendFields(resp.AppendArrayHeader(dst, 4)) }

func (q Finish) appendFields(dst []byte) []byte {
	word := "DONE"
	if q.Failed {
		word = "FAIL"
	}
	return resp.AppendBulk(resp.AppendBulkUint(appendOption(dst, word, q.ID), q.Token), q.Output)
}

// readLease decodes a LEASE as the simplest type that can hold its options: Lease, LeaseOnce,
// LeaseNext or WithReason.
func readLease(f *fields) Request {
	var q LeaseNext
	var reason *string
	q.Lease = Lease{f.text(), f.text(), int(f.int()), f.duration(), f.duration()}
	finish := func(failed bool) {
		if f.left < 3 || q.Finish != nil {
			f.err = Refuse(Invalid, "want one DONE or FAIL, with id, token and output")
		}
		q.Finish = &Finish{f.text(), f.uint(), failed, f.bytes()}
	}
	f.options([]option{
		{"ID", func() { q.ID = f.text() }},
		{"CONFIRM", func() { q.Confirm = f.int() != 0 }},
		{"QUEUE", func() { q.Queues = append(q.Queues, f.text()) }},
		{"TIMEOUT", func() { q.Timeout = f.duration() }},
		{"GRACE", func() { q.Grace = f.duration() }},
		{"DONE", func() { finish(false) }},
		{"FAIL", func() { finish(true) }},
		{"REASON", func() { reason = new(f.text()) }},
	})
	switch {
	case reason != nil:
		return withReason(q, reason)
	case q.Queues != nil || q.Timeout != 0 || q.Grace != 0 || q.Finish != nil:
		return q
	case q.ID != "" || q.Confirm:
		return q.LeaseOnce
	}
	return q.Lease
}

func (q LeaseNext) check() error {
	err := cmp.Or(check(q.LeaseOnce),
		within("the number of queues", int64(1+len(q.Queues)), 1, MaxQueues),
		within("GRACE", q.Grace.Milliseconds(), 0, MaxTimeout.Milliseconds()),
		within("TIMEOUT", q.Timeout.Milliseconds(), 0, MaxTimeout.Milliseconds()))
	for _, name := range q.Queues {
		err = cmp.Or(err, checkQueue(name))
	}
	if err != nil || q.Finish == nil {
		return err
	}
	if q.Wait != 0 {
		return Refuse(Invalid, "wait-ms must be 0 with DONE or FAIL")
	}
	return check(*q.Finish)
}
