package wire

import (
	"cmp"

	"github.com/fdengine/fullduplex/proto/resp"
)

// MaxReason is the maximum length of [WithReason.Reason], in bytes.
const MaxReason = 128

// WithReason is a request that fails a run, and records how the run ended as [RunError.Reason].
type WithReason struct {
	Request Request // a failed Finish, a FailAfter, an Abort, or a LeaseNext with a failed Finish
	Reason  string  // such as "signal: killed"
}

func (q WithReason) Append(dst []byte) []byte {
	r := resp.NewReader(q.Request.Append(nil))
	f := open(&r)
	for dst = resp.AppendArrayHeader(dst, f.left+2); f.more(); {
		dst = resp.AppendBulk(dst, f.bytes())
	}
	return appendOption(dst, "REASON", q.Reason)
}

// withReason wraps q in a WithReason, or returns q itself if reason is nil. An empty reason is
// wrapped too, because the request enters the Raft log exactly as it was sent.
func withReason(q Request, reason *string) Request {
	if reason == nil {
		return q
	}
	return WithReason{q, *reason}
}

func readAbort(f *fields) Request {
	q := Abort{f.text(), f.uint(), f.bytes()}
	var reason *string
	f.options([]option{{"REASON", func() { reason = new(f.text()) }}})
	return withReason(q, reason)
}

func (q WithReason) check() error {
	switch inner := q.Request.(type) {
	case Finish, FailAfter, Abort:
	case LeaseNext:
		if inner.Finish == nil || !inner.Finish.Failed {
			return Refuse(Invalid, "REASON needs FAIL")
		}
	default:
		return Refuse(Invalid, "REASON needs FAIL")
	}
	return cmp.Or(check(q.Request), within("reason length", int64(len(q.Reason)), 0, MaxReason))
}
