package beanstalkd

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync/atomic"
	"weak"
)

// reservation is one delivery of a job. The server knows only which connection holds a job, so it
// cannot tell a stale Job from the current one if the same connection has reserved the job again.
type reservation struct {
	session    *session
	id         uint64
	superseded atomic.Bool
}

var errSuperseded = errors.New("beanstalkd: this consumer has reserved the job again")

// check returns the reason why no command may be sent for r, or nil.
func (r *reservation) check() error {
	if r.superseded.Load() {
		return errSuperseded
	}
	return context.Cause(r.session.ctx)
}

// reservations are the latest reservations of the jobs that one connection has reserved and not
// deleted. The pointers are weak, so that the entries of discarded Jobs can be pruned.
type reservations struct {
	latest  map[uint64]weak.Pointer[reservation]
	pruneAt int
}

// track updates the session's reservations after cmd has finished with err. held is the reservation
// that cmd acted on, or nil. If cmd reserved a job, track returns the new reservation and marks any
// earlier one of that job as superseded.
func (s *session) track(cmd *Cmd, held *reservation, err error) *reservation {
	if err == nil && held != nil && cmd.name == "delete" {
		delete(s.latest, held.id)
	}
	if err != nil || !strings.HasPrefix(cmd.name, "reserve") {
		return nil
	}
	if old := s.latest[cmd.number].Value(); old != nil {
		old.superseded.Store(true)
	}
	if s.latest == nil {
		s.latest = map[uint64]weak.Pointer[reservation]{}
	}
	if len(s.latest) >= s.pruneAt {
		maps.DeleteFunc(s.latest, func(_ uint64, p weak.Pointer[reservation]) bool { return p.Value() == nil })
		s.pruneAt = 2*len(s.latest) + 1024
	}
	r := &reservation{session: s, id: cmd.number}
	s.latest[r.id] = weak.Make(r)
	return r
}
