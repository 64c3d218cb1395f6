package submit

import (
	"errors"
	"io"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
)

// Doubts holds the jobs that earlier runs may have sent and that can be looked up in the target. It
// covers only jobs that the target does not deduplicate (not Traits.Once) and that it stores with
// their id (not Traits.Bare). Its memory grows with the number of such jobs. It is not safe for
// concurrent use.
type Doubts struct {
	lines map[uint64][]int64
	sure  map[uint64]int // by job key: how many copies in the target may belong to identical jobs that were acknowledged
	own   bool           // some jobs have an id from the input, so they may be identical to other jobs
	found state.Set
}

// FindDoubts returns the jobs in doubt among the lines that earlier runs processed (o.Past). o must
// be the options of the resuming run. open opens the input, and is called up to twice.
func FindDoubts(open func() (io.ReadCloser, error), o Options, to Target) (*Doubts, error) {
	d := &Doubts{lines: map[uint64][]int64{}, sure: map[uint64]int{}}
	past := o.withDefaults().Past
	if past.Doubts() == 0 {
		return d, nil
	}
	err := d.read(open, o, to, func(job Job, traits Traits) {
		if past.Doubt(job.Line) && !traits.Once && !traits.Bare {
			k := keyOf(job, traits)
			d.lines[k] = append(d.lines[k], job.Line)
			d.own = d.own || job.Own
		}
	})
	if err != nil || !d.own {
		return d, err
	}
	return d, d.read(open, o, to, func(job Job, traits Traits) {
		k := keyOf(job, traits)
		if _, asked := d.lines[k]; !asked || !past.Acked.Has(job.Line) {
			return
		}
		d.sure[k] += 1 + int(past.Again)
		if past.Twice.Has(job.Line) {
			d.sure[k] += 1 + int(past.Again)
		}
	})
}

// read calls f for each job in the lines that earlier runs processed.
func (d *Doubts) read(open func() (io.ReadCloser, error), o Options, to Target, f func(Job, Traits)) (err error) {
	in, err := open()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, in.Close()) }()
	for job, err := range SentJobs(in, o) {
		if err != nil {
			return err
		}
		traits := to.Traits(job)
		traits.JSONNames = false // a changed name may be another job's, so it settles no doubt
		f(job, traits)
	}
	return nil
}

// Count returns the number of jobs in doubt that have not been found.
func (d *Doubts) Count() (n int) {
	for _, lines := range d.lines {
		n += len(lines)
	}
	return n
}

// Found records one job that was read back from the target; see Target.ReadBack.
func (d *Doubts) Found(id, queue, payload []byte) {
	k := key(id, queue, payload)
	lines := d.lines[k]
	switch {
	case len(lines) == 0:
	case d.sure[k] > 0:
		d.sure[k]-- // attribute this copy to an identical job that was acknowledged
	default:
		d.found.Add(lines[0], lines[0])
		d.lines[k] = lines[1:]
	}
}

// Landed returns the lines whose jobs were found in the target; see Run.Landed.
func (d *Doubts) Landed() state.Set { return d.found }
