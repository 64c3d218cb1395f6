package target

import (
	"encoding/json"
	"errors"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// body selects how a job is encoded for a Redis list or a beanstalkd tube, which store a single
// byte string per job.
type body uint8

const (
	bodyPayload body = iota // only the payload, unchanged
	bodyJob                 // a JSON object with id, queue and payload, as in NDJSON input
)

// ErrBody is the error for a job whose payload is not JSON when the target has body=job.
var ErrBody error = bodyError{}

type bodyError struct{}

func (bodyError) Error() string    { return "body=job needs NDJSON input: a plain line is not JSON" }
func (bodyError) Fate() carry.Fate { return carry.NotSent }

func (b body) append(dst []byte, job submit.Job) ([]byte, error) {
	if b == bodyPayload {
		return append(dst, job.Payload...), nil
	}
	if !job.JSON {
		return dst, ErrBody
	}
	dst = appendText(append(dst, `{"id":`...), job.ID)
	dst = appendText(append(dst, `,"queue":`...), job.Queue)
	dst = append(append(dst, `,"payload":`...), job.Payload...)
	return append(dst, '}'), nil
}

// size returns the length of the encoded job.
func (b body) size(job *submit.Job) int {
	if b == bodyPayload {
		return len(job.Payload)
	}
	var scratch [256]byte
	names := appendText(appendText(scratch[:0], job.ID), job.Queue)
	return len(`{"id":,"queue":,"payload":}`) + len(names) + len(job.Payload)
}

// appendText appends s as a JSON string.
func appendText(dst, s []byte) []byte {
	for _, c := range s {
		if c < 0x20 || c >= 0x7f || c == '"' || c == '\\' {
			q, _ := json.Marshal(string(s)) // marshaling a string cannot fail
			return append(dst, q...)
		}
	}
	return append(append(append(dst, '"'), s...), '"')
}

var errNoJob = errors.New("no job")

// decode decodes a body that was read back and passes its fields to found. If data is not an encoded
// job, all fields are empty.
func (b body) decode(data []byte, found func(id, queue, payload []byte)) {
	if b == bodyPayload {
		found(nil, nil, data)
		return
	}
	id, queue, payload, err := decodeJob(data)
	if err != nil {
		id = nil
		queue = nil
		payload = nil
	}
	found(id, queue, payload)
}

// decodeJob decodes a job that was encoded in the bodyJob format.
func decodeJob(data []byte) (id, queue, payload []byte, err error) {
	var o struct {
		ID      *string         `json:"id"`
		Queue   *string         `json:"queue"`
		Payload json.RawMessage `json:"payload"`
	}
	if err := json.Unmarshal(data, &o); err != nil {
		return nil, nil, nil, err
	}
	if o.ID == nil || o.Queue == nil || o.Payload == nil {
		return nil, nil, nil, errNoJob
	}
	return []byte(*o.ID), []byte(*o.Queue), o.Payload, nil
}
