package beanstalkd

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync/atomic"
	"weak"
)

// reservation is one delivery of a job to a Consumer. If a connection reserves the same job twice,
// the server cannot tell commands for the first delivery from those for the second. The client
// tracks deliveries so that it can reject the stale ones.
type reservation struct {
	session    *session
	id         uint64
	superseded atomic.Bool
}

var errSuperseded = errors.New("beanstalkd: this consumer has reserved the job again")

// check returns an error if r can no longer be used, because the job was reserved again or its
// connection is closed.
func (r *reservation) check() error {
	if r.superseded.Load() {
		return errSuperseded
	}
	return context.Cause(r.session.ctx)
}

// reservations records the latest reservation of each job that one connection has reserved and not
// deleted. The pointers are weak, so that an entry can be pruned once the application drops its
// Job.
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
