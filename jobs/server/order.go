package server

import (
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// order makes the pipelined requests of one connection behave as if they ran sequentially. Writes
// start as soon as they are parsed, while reads and LEASE are deferred until the earlier replies
// are ready. So a write must wait for earlier deferred requests that could observe it: a GET of the
// same id, and any LIST, STATS or LEASE.
type order struct {
	// The reader goroutine owns these three fields. deferred counts the deferred requests, which
	// are numbered from 1.
	deferred uint64
	all      uint64      // sequence number of the latest deferred request that can observe any job
	byID     [256]uint64 // sequence number of the latest deferred GET, indexed by a hash of the job id

	finished atomic.Uint64
	wake     chan struct{}
}

func (o *order) slot(id string) *uint64 { return &o.byID[uint8(xxhash.Sum64String(id))] }

// deferred is the reply to a request that is executed later, by the connection's writer goroutine.
type deferred struct {
	reply
	o *order
}

func (o *order) add(q wire.Request, r reply) deferred {
	o.deferred++
	switch q := q.(type) {
	case wire.Get:
		*o.slot(q.ID) = o.deferred
	case wire.GetBrief:
		*o.slot(q.ID) = o.deferred
	case wire.Watch:
		*o.slot(q.ID) = o.deferred
	default:
		o.all = o.deferred
	}
	return deferred{r, o}
}

func (d deferred) append(dst []byte) []byte {
	defer d.finish()
	return d.reply.append(dst)
}

func (d deferred) finish() {
	d.o.finished.Add(1)
	select {
	case d.o.wake <- struct{}{}:
	default:
	}
}

// await blocks until every deferred request that could observe job id has finished. An empty id
// means any job.
func (o *order) await(id string) {
	last := o.deferred
	if id != "" {
		last = max(o.all, *o.slot(id))
	}
	for o.finished.Load() < last {
		<-o.wake
	}
}

// writes reports whether q is a write request, and returns the id of the job that it changes, or ""
// if it may change many. A LEASE counts as a write only if it also finishes a job, since it then
// never waits for work.
func writes(q wire.Request) (id string, ok bool) {
	switch q := q.(type) {
	case wire.Submit:
		return q.ID, true
	case wire.Renew:
		return q.ID, true
	case wire.Finish:
		return q.ID, true
	case wire.Cancel:
		return q.ID, true
	case wire.Abort:
		return q.ID, true
	case wire.RetryOnce:
		return q.ID, true
	case wire.Snooze:
		return q.ID, true
	case wire.FailAfter:
		return q.ID, true
	case wire.Reschedule:
		return q.ID, true
	case wire.CancelOnce:
		return q.ID, true
	case wire.LeaseNext:
		return "", q.Finish != nil
	case wire.Pause, wire.Retain, wire.Bulk, wire.Limit, wire.SetLimits:
		return "", true
	case wire.WithReason:
		return writes(q.Request)
	case wire.Retry:
		return q.ID, true
	}
	return "", false
}
