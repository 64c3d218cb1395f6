package queue

import (
	"github.com/fdengine/fullduplex/jobs/wire"
)

// batchLoader is a Storage that loads many values at a lower cost than one by one.
type batchLoader interface {
	LoadAll(refs []Ref) ([][]byte, error)
}

// reading is a list of records whose stored values have yet to be loaded.
type reading struct {
	noOutput bool
	storage  Storage
	records  []wire.Record
	size     int // of all values
	refs     []Ref
	targets  []target // of refs
}

type target struct{ record, which int }

// add appends a job's record. Unless it is full, it has no payload and only the end of the output.
func (r *reading) add(j *job, full bool) {
	r.records = append(r.records, j.record(j.queue.Name))
	if full {
		r.addValue(j, payload, 0)
		r.addValue(j, output, 0)
	} else {
		r.addValue(j, output, max(0, j.size(output)-wire.ListOutput))
	}
}

func (r *reading) addValue(j *job, which, skip int) {
	if which == output && r.noOutput {
		return
	}
	ref, to := j.ref(which), target{len(r.records) - 1, which}
	switch r.size += int(ref.Size) - skip; {
	case ref.Size == 0:
	case ref.Segment == 0:
		r.set(to, j.view().memory[which][skip:])
	default:
		r.refs, r.targets = append(r.refs, Ref{ref.Segment, ref.Offset + uint32(skip), ref.Size - uint32(skip)}), append(r.targets, to)
	}
}

func (r *reading) set(to target, value []byte) {
	if to.which == payload {
		r.records[to.record].Payload = value
	} else {
		r.records[to.record].Output = value
	}
}

// load completes the records without using the State. See [Storage] for the errors.
func (r *reading) load() []wire.Record {
	if batch, ok := r.storage.(batchLoader); ok && len(r.refs) > 1 {
		values, _ := batch.LoadAll(r.refs)
		for i, value := range values {
			r.set(r.targets[i], value)
		}
		return r.records
	}
	for i, ref := range r.refs {
		value, _ := r.storage.Load(nil, ref)
		r.set(r.targets[i], value)
	}
	return r.records
}
