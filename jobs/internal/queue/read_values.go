package queue

import (
	"github.com/fdengine/fullduplex/jobs/wire"
)

// batchLoader is a Storage that loads many values at a lower cost than one by one.
type batchLoader interface {
	LoadAll(refs []Ref) ([][]byte, error)
}

// errorOverhead bounds the bytes of an error's numbers and framing in a reply.
const errorOverhead = 64

// recordLoader is a list of records whose stored values have yet to be loaded.
type recordLoader struct {
	noOutput bool
	storage  Storage
	records  []wire.Record
	size     int // estimated size of the reply in bytes
	refs     []Ref
	targets  []target // targets[i] is the field that receives the value at refs[i]
}

type target struct{ record, which int }

// valueOf returns the field of r that holds the value numbered which: the payload, the output, or
// the output of an error.
func valueOf(r *wire.Record, which int) *[]byte {
	switch which {
	case payload:
		return &r.Payload
	case output:
		return &r.Output
	}
	return &r.Errors[which-fixedValues].Output
}

// add appends a job's record. Unless full is set, the record has no payload, only the end of the
// output, and only the last error.
func (r *recordLoader) add(j *job, full bool) {
	r.records = append(r.records, j.record(j.queue.Name))
	r.size += j.recordSize()
	skipBytes, skipErrors := 0, 0
	if full {
		r.addValue(j, payload, payload, 0)
	} else {
		skipBytes, skipErrors = max(0, j.size(output)-wire.ListOutput), max(0, j.values()-fixedValues-1)
	}
	if r.noOutput {
		return
	}
	r.addValue(j, output, output, skipBytes)
	r.records[len(r.records)-1].Errors = j.errors(skipErrors)
	for _, e := range r.records[len(r.records)-1].Errors {
		r.size += errorOverhead + len(e.Worker) + len(e.Reason)
	}
	for which := fixedValues + skipErrors; which < j.values(); which++ {
		r.addValue(j, which, which-skipErrors, 0)
	}
}

// addValue puts the payload or output of j that which selects into the given field of the latest
// record, omitting the first skip bytes. A value that is in storage is only scheduled for loading.
func (r *recordLoader) addValue(j *job, which, field, skip int) {
	ref, to := j.ref(which), target{len(r.records) - 1, field}
	r.size += int(ref.Size) - skip
	switch {
	case ref.Size == 0:
	case ref.Segment == 0:
		r.set(to, j.inMemory(which)[skip:])
	default:
		r.refs, r.targets = append(r.refs, Ref{ref.Segment, ref.Offset + uint32(skip), ref.Size - uint32(skip)}), append(r.targets, to)
	}
}

func (r *recordLoader) set(to target, value []byte) {
	*valueOf(&r.records[to.record], to.which) = value
}

// load fills in the stored values and returns the records. It does not use the State. A value that
// fails to load is omitted; see [Storage].
func (r *recordLoader) load() []wire.Record {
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
