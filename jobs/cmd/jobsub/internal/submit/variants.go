package submit

import (
	"bytes"
	"errors"
	"io"
	"iter"
)

// Variants holds what releases up to 0.16.0 have made of a table's rows, where that differs from today's jobs.
// A state without a version may have lines of both kinds in its target, and does not say which.
// The zero value has none.
type Variants struct {
	keys   map[uint64]uint64 // from the key of a variant to that of today's job
	resend map[int64]Job     // by line: the variants that jobd may hold already, so it would refuse today's job
}

// FindVariants compares the two readings of the lines that earlier runs processed, if this run may need that.
// open opens the input, and is called up to twice.
func FindVariants(open func() (io.ReadCloser, error), o Options, to Target) (v Variants, err error) {
	past := o.withDefaults().Past
	if past.Fresh || past.Origin.Version > 0 || !o.Format.IsTable() || o.Ledger == nil && past.Acked.Count() >= past.Sent {
		return v, nil
	}
	first, err := open()
	if err != nil {
		return v, err
	}
	defer func() { err = errors.Join(err, first.Close()) }()
	second, err := open()
	if err != nil {
		return v, err
	}
	defer func() { err = errors.Join(err, second.Close()) }()

	earlier := o
	earlier.Input.legacyText = true
	next, stop := iter.Pull2(SentJobs(second, earlier))
	defer stop()

	v = Variants{keys: map[uint64]uint64{}, resend: map[int64]Job{}}
	old, unreadable, more := next()
	for job, err := range SentJobs(first, o) {
		for more && old.Line < job.Line {
			old, unreadable, more = next()
		}
		if err != nil || unreadable != nil || !more {
			return v, err // an earlier release has sent nothing that it could not read
		}
		if old.Line == job.Line && key(old.ID, old.Queue, old.Payload) != key(job.ID, job.Queue, job.Payload) {
			traits := to.Traits(job)
			v.keys[keyOf(old, traits)] = keyOf(job, traits)
			if traits.Tracked && !past.Acked.Has(job.Line) && past.FirstSent(job.Line).IsZero() { // later releases record a date
				v.resend[job.Line] = Job{ID: bytes.Clone(old.ID), Queue: bytes.Clone(old.Queue), Payload: bytes.Clone(old.Payload)}
			}
		}
	}
	return v, nil
}

// restore gives job the text that it was first sent with, if the target compares that.
func (v Variants) restore(job *Job) {
	if old, ok := v.resend[job.Line]; ok {
		job.ID, job.Queue = old.ID, old.Queue
		job.Payload = old.Payload
	}
}

// Expect makes the run and its Ledger allow for v. Call it before Run.
func (r *Run) Expect(v Variants) {
	r.o.Variants = v
	if r.o.Ledger != nil {
		r.o.Ledger.variants = v
	}
}
