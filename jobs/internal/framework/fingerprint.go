package framework

import (
	"compress/zlib"
	"encoding/json"
	"io"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/fdengine/fullduplex/internal/jsontext"
	"github.com/fdengine/fullduplex/internal/pickle"
	"github.com/fdengine/fullduplex/jobs/submit"
)

// A fingerprint is a job's task and arguments, the latter as the framework stores them. It is computed
// both from an input job and from what a read-back finds, so that the two can be compared.
func fingerprintOf(task string, arguments []byte) []byte {
	return append(append([]byte(task), 0), arguments...)
}

// Fingerprint implements submit.Fingerprinter. It returns nil for a job that cannot be converted.
func (q *Queue) Fingerprint(job submit.Job) []byte {
	c, err := q.Convert(job, false)
	if err != nil {
		return nil
	}
	defer c.Release()
	args, _ := jsontext.AppendArray(nil, c.Args) // the producer refuses what cannot be encoded
	switch q.Kind {
	case Asynq, BullMQ:
		return fingerprintOf(q.Task, c.Payload)
	case Sidekiq:
		return fingerprintOf(q.Task, args)
	}
	both, err := jsontext.AppendObject(append(args, ','), c.Kwargs)
	if q.Kind == Celery {
		return fingerprintOf(q.Task, append(append([]byte("["), both...), ",{}]"...))
	}
	data := append(append(append(jsontext.AppendString([]byte("["), q.Task), ",null,"...), both...), ']')
	if q.has("json") || err != nil || jsontext.Check(data) != nil {
		return data
	}
	return pickle.AppendTuple(nil, data, 2)
}

// stored is a job on the server: a list element or the main field of a hash, and for BullMQ its name.
type stored struct{ body, name string }

// decoder computes the fingerprints of stored jobs.
type decoder struct{ inflater io.ReadCloser }

// fingerprint returns that of j, or nil if j is malformed. It returns false if j belongs to another queue.
func (d *decoder) fingerprint(q *Queue, j stored) (_ []byte, ok bool) {
	switch q.Kind {
	case Sidekiq:
		var job struct {
			Class, Queue string
			Args         json.RawMessage
		}
		if json.Unmarshal([]byte(j.body), &job) != nil {
			return nil, true
		}
		return fingerprintOf(job.Class, job.Args), job.Queue == q.Name
	case Celery:
		var message struct {
			Body    []byte
			Headers struct{ Task string }
		}
		if json.Unmarshal([]byte(j.body), &message) != nil {
			return nil, true
		}
		return fingerprintOf(message.Headers.Task, message.Body), true
	case Asynq:
		return asynqFingerprint([]byte(j.body)), true
	case BullMQ:
		return fingerprintOf(j.name, []byte(j.body)), true
	}
	return d.inflate(j.body), true
}

// asynqFingerprint reads the type and the payload of a task, which are fields 1 and 2 of its message.
func asynqFingerprint(message []byte) []byte {
	var fields [3][]byte
	for len(message) > 0 {
		number, kind, tag := protowire.ConsumeTag(message)
		if tag < 0 {
			return nil
		}
		size := protowire.ConsumeFieldValue(number, kind, message[tag:])
		if size < 0 {
			return nil
		}
		if kind == protowire.BytesType && int(number) < len(fields) {
			fields[number], _ = protowire.ConsumeBytes(message[tag:])
		}
		message = message[tag+size:]
	}
	return fingerprintOf(string(fields[1]), fields[2])
}

func (d *decoder) inflate(data string) []byte {
	var err error
	if d.inflater == nil {
		d.inflater, err = zlib.NewReader(strings.NewReader(data))
	} else {
		err = d.inflater.(zlib.Resetter).Reset(strings.NewReader(data), nil)
	}
	if err != nil {
		return nil
	}
	plain, err := io.ReadAll(d.inflater)
	if err != nil {
		return nil
	}
	return plain
}
