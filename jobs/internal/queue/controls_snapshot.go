package queue

import (
	"io"
	"maps"
	"math"
	"slices"

	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

// appendControls encodes the state that version 3 adds, as a sequence of bulk strings. Each list
// begins with its length.
//
//	keepEnded keepFailed [paused queue] [queue served] [job timeout grace deadline] [request reply]
//
// Version 4 appends [queue running rate next], with the rate as the bits of a float64.
func (s *State) appendControls(b []byte) []byte {
	if s.version < 3 {
		return b
	}
	b = appendInts(b, s.keepEnded, s.keepFailed, int64(len(s.paused)))
	for _, name := range s.Paused() {
		b = resp.AppendBulkString(b, name)
	}
	b = appendInts(b, int64(len(s.queues)))
	for _, name := range slices.Sorted(maps.Keys(s.queues)) {
		b = appendInts(resp.AppendBulkString(b, name), int64(s.queues[name].served))
	}
	b = appendInts(b, int64(len(s.deadlines)))
	for _, id := range slices.Sorted(maps.Keys(s.deadlines)) {
		d := s.deadlines[id]
		b = appendInts(resp.AppendBulkString(b, id), d.timeout, d.grace, d.at)
	}
	b = appendInts(b, int64(len(s.receiptOrder)))
	for _, id := range s.receiptOrder {
		b = resp.AppendBulkString(resp.AppendBulkString(b, id), s.receipts[id])
	}
	if s.version < 4 {
		return b
	}
	b = appendInts(b, int64(len(s.limits)))
	for _, name := range slices.Sorted(maps.Keys(s.limits)) {
		l := s.limits[name]
		b = appendInts(resp.AppendBulkString(b, name), int64(l.Running), int64(math.Float64bits(l.Rate)), l.next)
	}
	return b
}

// writeChunks splits b into records of bounded size.
func writeChunks(w io.Writer, b []byte) (err error) {
	for len(b) > 0 && err == nil {
		n := min(len(b), 1<<20)
		_, err = w.Write(appendInts(resp.AppendBulk(resp.AppendArrayHeader(nil, 2), b[:n]), bit(n < len(b))))
		b = b[n:]
	}
	return err
}

// chunks reads the records written by writeChunks and returns their concatenated data.
func (r *records) chunks() (b []byte) {
	for more := true; more; more = r.int() == 1 {
		r.next()
		b = append(b, r.text()...)
	}
	return b
}

// readControls decodes the output of appendControls. The jobs must be restored first.
func (s *State) readControls(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	r := records{fields: resp.NewReader(b)}
	each := func(read func(key string)) {
		for n := r.int(); n > 0 && r.err == nil; n-- {
			read(r.text())
		}
	}
	s.keepEnded, s.keepFailed = r.int(), r.int()
	each(func(name string) { s.paused[name] = true })
	each(func(name string) {
		if q, served := s.queues[name], r.int(); q != nil {
			q.served = uint64(served)
		}
	})
	each(func(id string) { s.deadlines[id] = deadline{r.int(), r.int(), r.int()} })
	each(func(id string) { s.remember(id, r.text()) })
	if s.version >= 4 {
		each(func(name string) {
			s.limits[name] = &limit{wire.QueueLimits{Running: int(r.int()), Rate: math.Float64frombits(uint64(r.int()))}, r.int()}
			s.noteThrottled(name)
		})
	}
	return r.err
}
