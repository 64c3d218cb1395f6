package queue

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"iter"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/jobs/internal/rules"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// WriteLocal writes the snapshot with references in place of stored payloads and outputs, so the
// result can be used only with the same [Storage]. The layout depends on the state's version. Each
// list begins with its length:
//
//	version now last horizon rewound jobs [name submitted done failures] controls [value] [rows] XXH64
func (c *Snapshot) WriteLocal(to io.Writer) error {
	sum := xxhash.New()
	w := bufio.NewWriterSize(io.MultiWriter(sum, to), blockSize) // Flush reports any write error
	b := appendVarints(nil, int64(c.version), c.now, int64(c.last), c.horizon, c.rewound, int64(c.jobs), int64(len(c.queues)))
	for _, q := range c.queues {
		b = appendVarints(appendText(b, q.Name), int64(q.Submitted), int64(q.Done), int64(q.Failures))
	}
	_, _ = w.Write(appendText(b, string(c.controls)))
	for _, list := range [][][]byte{c.memory, c.blocks} {
		_, _ = w.Write(appendVarints(b[:0], int64(len(list))))
		for _, item := range list {
			_, _ = w.Write(appendVarints(b[:0], int64(len(item))))
			_, _ = w.Write(item)
		}
	}
	if err := w.Flush(); err != nil {
		return err
	}
	_, err := to.Write(sum.Sum(nil))
	return err
}

// ParseLocal verifies and parses the output of [Snapshot.WriteLocal]. The result retains b. It does
// not call Storage.Pin, so it does not keep the stored values from being reclaimed.
func ParseLocal(b []byte, storage Storage) (*Snapshot, error) {
	end := len(b) - 8
	if end < 0 || xxhash.Sum64(b[:end]) != binary.BigEndian.Uint64(b[end:]) {
		return nil, errors.New("checksum mismatch")
	}
	d, c := decoder{data: b[:end]}, &Snapshot{storage: storage}
	c.version = int(d.int())
	if c.version > rules.Newest {
		return nil, newer(int64(c.version), rules.Newest)
	}
	c.now = d.int()
	c.last = uint64(d.int())
	c.horizon = d.int()
	c.rewound = d.int()
	c.jobs = int(d.int())
	for n := d.int(); n > 0 && d.err == nil; n-- {
		c.queues = append(c.queues, wire.Queue{
			Name: string(d.bytes()), Submitted: uint64(d.int()), Done: uint64(d.int()), Failures: uint64(d.int()),
		})
	}
	c.controls = d.bytes()
	for n := d.int(); n > 0 && d.err == nil; n-- {
		c.memory = append(c.memory, bytes.Clone(d.bytes())) // a State must not retain all of b
	}
	for n := d.int(); n > 0 && d.err == nil; n-- {
		c.blocks = append(c.blocks, d.bytes())
	}
	return c, d.err
}

// State builds the State that the snapshot was taken of, on the same [Storage].
func (c *Snapshot) State() (*State, error) {
	s := NewStored(c.storage)
	s.counters, s.table = c.counters, newTable(c.jobs)
	var queue string // reused, since consecutive jobs often share a queue and worker
	var worker name
	for r := range c.rows() {
		if queue != string(r.queue) {
			queue = string(r.queue)
		}
		if worker.String() != string(r.worker) {
			worker = intern(string(r.worker))
		}
		j := r.job
		j.id = string(r.id)
		j.state = forgotten
		r.decoded.worker = worker
		j.setDetails(r.decoded)
		s.restore(&j, queue, r.state, r.ready)
		s.attach(&j, string(r.grant))
	}
	s.restoreTotals(c.queues)
	return s, s.readControls(c.controls)
}

// Refs yields the location of every stored payload and output.
func (c *Snapshot) Refs() iter.Seq[Ref] {
	return func(yield func(Ref) bool) {
		for r := range c.rows() {
			for which := range r.values() {
				if ref := r.ref(which); ref.Segment != 0 && !yield(ref) {
					return
				}
			}
		}
	}
}
