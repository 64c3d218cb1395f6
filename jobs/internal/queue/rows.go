package queue

import (
	"encoding/binary"
	"io"
	"iter"
)

// blockSize is the approximate size of a block of rows. A Snapshot encodes each job as a row of
// varints and length-prefixed strings. Rows take a third of the memory of copied jobs, and
// WriteLocal writes them unchanged.
const blockSize = 256 << 10

// row is a job decoded from a Snapshot, with no links into a State. The byte slices replace the
// job's fields of the same names.
type row struct {
	job
	id, queue, worker, grant []byte
	ready                    bool
	decoded                  details // job.details points here
}

func appendVarints(b []byte, all ...int64) []byte {
	for _, n := range all {
		b = binary.AppendVarint(b, n)
	}
	return b
}

func appendText(b []byte, s string) []byte { return append(appendVarints(b, int64(len(s))), s...) }

func (c *Snapshot) appendRow(b []byte, j *job) []byte {
	d, grant := j.view(), ""
	if d.grant != nil {
		grant = d.grant.id
	}
	b = appendText(appendText(appendText(appendText(b, j.id), j.queue.Name), d.worker.String()), grant)
	b = appendVarints(b, int64(c.last-j.index), int64(d.token), int64(d.reportedToken), int64(j.hash), d.due, c.timeOf(j)-c.now, j.seen-c.now,
		int64(j.backoff), int64(d.timeout), int64(j.priority), int64(j.runs), int64(j.tries),
		int64(j.state)<<2|bit(d.unconfirmed)<<1|bit(j.in == readyList))
	if c.version >= 4 {
		b = c.appendHistory(b, j)
	}
	if c.version >= 5 {
		b = appendVarints(b, int64(j.viewExtras().rank)<<1|bit(d.snoozed))
	}
	for which := range j.values() {
		ref := j.ref(which)
		b = appendVarints(b, int64(ref.Size))
		if ref.Size == 0 {
			continue
		}
		if ref.Segment == 0 {
			ref.Offset, c.memory = uint32(len(c.memory)), append(c.memory, j.inMemory(which))
		}
		b = appendVarints(b, int64(ref.Segment), int64(ref.Offset))
	}
	return b
}

func (c *Snapshot) readRow(d *decoder, r *row) {
	*r = row{id: d.bytes(), queue: d.bytes(), worker: d.bytes(), grant: d.bytes()}
	r.details = &r.decoded
	r.index = c.last - uint64(d.int())
	r.decoded.token = uint64(d.int())
	r.decoded.reportedToken = uint64(d.int())
	r.hash = uint64(d.int())
	r.decoded.due = d.int()
	r.at = c.now + d.int()
	r.seen = c.now + d.int()
	r.backoff, r.decoded.timeout = int32(d.int()), uint32(d.int())
	r.priority = int16(d.int())
	r.runs = int16(d.int())
	r.tries = int16(d.int())
	flags := d.int()
	r.state = state(flags >> 2)
	r.decoded.unconfirmed = flags&2 != 0
	r.ready = flags&1 != 0
	if c.version >= 4 {
		c.readHistory(d, r)
	}
	if c.version >= 5 {
		n := d.int()
		r.decoded.snoozed = n&1 != 0
		if n>>1 != 0 {
			r.editExtras().rank = uint64(n >> 1)
		}
	}
	for which := range r.values() {
		size := uint32(d.int())
		if size == 0 {
			continue
		}
		if ref := (Ref{uint64(d.int()), uint32(d.int()), size}); ref.Segment == 0 {
			r.set(which, c.memory[ref.Offset], Ref{})
		} else {
			r.setRef(which, ref)
		}
	}
}

// appendHistory appends the fields that version 4 adds, except for the outputs of the errors.
func (c *Snapshot) appendHistory(b []byte, j *job) []byte {
	d, x := j.view(), j.viewExtras()
	b = appendVarints(b, j.submitted, d.started, j.ended, int64(x.request), int64(len(x.errors))<<1|bit(d.rescheduled))
	for _, e := range x.errors {
		b = appendText(appendVarints(b, e.at, int64(e.run)), e.worker.String())
		if c.version >= 5 {
			b = appendText(b, e.reason.String())
		}
	}
	if len(x.errors) > 0 {
		b = appendVarints(b, x.failingSince)
	}
	return b
}

func (c *Snapshot) readHistory(d *decoder, r *row) {
	r.submitted = d.int()
	r.decoded.started = d.int()
	r.ended = d.int()
	if request := uint64(d.int()); request != 0 {
		r.editExtras().request = request
	}
	flags := d.int()
	r.decoded.rescheduled = flags&1 != 0
	if flags>>1 == 0 {
		return
	}
	x := r.editExtras()
	for range min(flags>>1, maxErrors) {
		e := runError{at: d.int(), run: int(d.int()), worker: intern(string(d.bytes()))}
		if c.version >= 5 {
			e.reason = intern(string(d.bytes()))
		}
		x.addError(e)
	}
	x.failingSince = d.int()
}

// rows yields the jobs in index order. It reuses one row for all of them.
func (c *Snapshot) rows() iter.Seq[*row] {
	return func(yield func(*row) bool) {
		var r row
		for _, block := range c.blocks {
			for d := (decoder{data: block}); d.at < len(d.data); {
				c.readRow(&d, &r)
				if !yield(&r) {
					return
				}
			}
		}
	}
}

// decoder reads what appendVarints and appendText wrote. After an error it returns zeros.
type decoder struct {
	data []byte
	at   int
	err  error
}

func (d *decoder) int() int64 {
	if d.at < len(d.data) && d.data[d.at] == 0 { // fast path: most fields of a waiting job are 0
		d.at++
		return 0
	}
	v, n := binary.Varint(d.data[d.at:])
	if n <= 0 {
		*d = decoder{err: io.ErrUnexpectedEOF}
		return 0
	}
	d.at += n
	return v
}

func (d *decoder) bytes() (b []byte) {
	if n := d.int(); n < 0 || n > int64(len(d.data)-d.at) {
		*d = decoder{err: io.ErrUnexpectedEOF}
	} else {
		b, d.at = d.data[d.at:][:n], d.at+int(n)
	}
	return b
}
