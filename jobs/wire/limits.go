package wire

import (
	"strconv"

	"github.com/fdengine/fullduplex/proto/resp"
)

// These requests read or change a queue's limits. The reply is the resulting [QueueLimits].
type (
	// GetLimits is the LIMITS request, which reads a queue's limits.
	GetLimits struct{ Queue string }
	// SetLimits changes some limits of a queue atomically. A repeat with the same RequestID changes
	// nothing.
	SetLimits struct {
		Queue string
		LimitsChange
		RequestID string
	}
)

// LimitsChange has new values for the fields of [QueueLimits]. Nil keeps a limit, and zero removes it.
type LimitsChange struct {
	Running *int
	Rate    *float64
}

// Over returns l with the change applied.
func (c LimitsChange) Over(l QueueLimits) QueueLimits {
	if c.Running != nil {
		l.Running = *c.Running
	}
	if c.Rate != nil {
		l.Rate = *c.Rate
	}
	return l
}

func (q GetLimits) Append(dst []byte) []byte {
	return resp.AppendBulkString(begin(dst, 2, "LIMITS"), q.Queue)
}

func (q SetLimits) Append(dst []byte) []byte {
	n, options := 4, []byte(nil)
	if q.Running != nil {
		n, options = n+2, appendOption(options, "RUNNING", strconv.Itoa(*q.Running))
	}
	if q.Rate != nil {
		n, options = n+2, appendOption(options, "RATE", formatRate(*q.Rate))
	}
	dst = append(resp.AppendBulkString(begin(dst, n, "SETLIMITS"), q.Queue), options...)
	return appendOption(dst, "ID", q.RequestID)
}

func readSetLimits(f *fields) SetLimits {
	q := SetLimits{Queue: f.text()}
	f.options([]option{
		{"RUNNING", func() { q.Running = new(int(f.int())) }},
		{"RATE", func() { q.Rate = new(f.rate()) }},
		{"ID", func() { q.RequestID = f.text() }},
	})
	return q
}

// AppendLimits writes the reply to a GetLimits or SetLimits.
func AppendLimits(dst []byte, l QueueLimits) []byte { return l.append(resp.AppendArrayHeader(dst, 2)) }

// ReadLimits reads the reply to a GetLimits or SetLimits.
func ReadLimits(frame []byte) (QueueLimits, error) {
	r := resp.NewReader(frame)
	f := open(&r)
	l := f.queueLimits()
	return l, asRefusal(f.close())
}

func formatRate(rate float64) string { return strconv.FormatFloat(rate, 'g', -1, 64) }

func (f *fields) rate() float64 {
	text := f.text()
	rate, err := strconv.ParseFloat(text, 64)
	if err != nil && f.err == nil {
		f.err = Refuse(Invalid, "rate is %.20q: want a number", text)
	}
	return rate
}
