package framework

import (
	"context"
	"strings"

	"github.com/fdengine/fullduplex/redis"
)

var listFeatures = Features{Title: "a plain list", Payload: true, Binary: true, PayloadOnly: true}

// NewList returns a plain list, whose key is its name. Jobs go to its tail, or with left to its head.
func NewList(name string, left bool) (*Queue, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}

	source := "local queued = push('RPUSH', KEYS[1], ARGV[2])" + returnRefusal
	if left {
		source = "local queued = push('LPUSH', KEYS[1], ARGV[2])" + returnRefusal
	}
	q := &Queue{
		Name: name, Features: listFeatures, Key: name, Pushes: true, store: store{source: source, queueKey: 1},
		named:  func(name string) (*Queue, error) { return NewList(name, left) },
		layout: layout{lists: []string{name}, oldestAt0: !left},
		format: plainList(name),
	}
	if !hasHashTag(name) && strings.ContainsAny(name, "{}") {
		q.ClusterErr = &FieldError{"Queue", "in a cluster, a name with a brace needs a valid {hash tag}"}
	}
	return q, nil
}

// PushesLeft reports whether new jobs go to the head of the queue's list.
func (q *Queue) PushesLeft() bool { return !q.layout.oldestAt0 }

// checkPayloadOnly returns a *FieldError for a field of j that q would drop, because it stores only payloads.
func (q *Queue) checkPayloadOnly(j *Job) error {
	switch {
	case !q.Features.PayloadOnly:
		return nil
	case j.Task != "":
		return &FieldError{"Task", "must be empty, because a plain list stores only Payload"}
	case !j.Due.IsZero():
		return &FieldError{"Due", "must be zero, because a plain list cannot delay a job"}
	case j.ID != "" && q.Remember == 0:
		return &FieldError{"ID", "needs the option Remember, because a plain list stores only Payload"}
	}
	return nil
}

// plainList is the key of a list whose elements are the payloads.
type plainList string

func (l plainList) encode(m *Message) error {
	m.JobID = strings.Clone(m.ID)
	if m.mayPush {
		m.Body = append(m.Body, m.Payload...)
	} else {
		m.Keys, m.Words = append(m.Keys, string(l)), append(m.Words, word(m.Payload))
	}
	return nil
}

func (plainList) appendArguments(dst []byte, j *Job) ([]byte, error) {
	return append(dst, j.Payload...), nil
}

func (plainList) decode(_ *decoder, j stored) (task string, arguments []byte, ok bool) {
	return "", []byte(j.body), true
}

func (plainList) describe(j *Job) string { return string(j.Payload) }

// findWorkers finds none, because the workers of a plain list leave no record.
func (plainList) findWorkers(context.Context, *redis.Client) (workers, error) { return workers{}, nil }
