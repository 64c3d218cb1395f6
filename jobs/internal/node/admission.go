package node

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

const (
	maxUnapplied    = 32 << 20         // admitted but unapplied payload bytes, over all connections, above which submits wait
	refusalInterval = 10 * time.Second // minimum time between log messages about refusals
)

// admission enforces the node's [Limits] before submits enter the log. Far from a limit it uses a
// cheap overestimate: the latest reading of how much the queue holds (its occupancy), plus every
// admitted job that is not known to be applied. When the estimate exceeds a limit, it waits for the
// entries in flight and decides on exact numbers.
//
// Its fields of type volume are running totals of submits: surveyed <= applied <= proposed <=
// admitted.
type admission struct {
	proposed struct { // locked after mu; held while an entry is proposed
		sync.Mutex
		volume
	}
	refused     [limitCount]atomic.Int64
	lastRefused atomic.Pointer[refusedJob]

	// mu is held while Admit waits for the entries in flight, which applies backpressure to all
	// submits. Other requests never take it.
	mu struct {
		sync.Mutex
		admitted  volume
		applied   volume // submits that the occupancy field is known to include
		surveyed  volume // submits applied before the members last reported their free space
		occupancy occupancy
		term      uint64    // Raft term in which occupancy was read
		readAt    time.Time // when occupancy was read
		warned    time.Time // time of the last warning about refusals; zero once recovery is logged
		refusedAt time.Time
	}
}

type refusedJob struct {
	volume
	at time.Time
}

// Full returns why new jobs are refused, or "". Near a limit on bytes that depends on their size, so
// it judges by the job that was refused within the last minute, or else by the smallest.
func (n *Node) Full() string {
	job := volume{1, 1}
	if last := n.admission.lastRefused.Load(); last != nil && time.Since(last.at) < time.Minute {
		job = last.volume
	}

	o := n.occupancy()
	if over := o.check(job, job); over != nil {
		return over.String()
	}
	return ""
}

func (a *admission) proposedSoFar() volume {
	a.proposed.Lock()
	defer a.proposed.Unlock()
	return a.proposed.volume
}

// Batch checks one connection's submits against the limits, and reserves room for those that go
// into its next log entry. After a job is admitted, [Batch.Apply] must follow promptly. A Batch is
// reusable and belongs to one goroutine.
type Batch struct {
	n        *Node
	admitted volume
	// inFlight is set while a log entry that this Batch proposed may not be applied yet. That entry
	// could free space, so Admit waits for it before checking the limits.
	inFlight bool
}

// NewBatch returns an empty Batch.
func (n *Node) NewBatch() *Batch { return &Batch{n: n} }

// TryAdmit reserves room for a job that is well within the limits. If it returns false, apply the
// requests collected so far and call [Batch.Admit].
func (b *Batch) TryAdmit(term uint64, q wire.Submit) bool {
	a := &b.n.admission.mu
	a.Lock()
	defer a.Unlock()
	if a.term != term || a.admitted.bytes-a.applied.bytes > maxUnapplied {
		return false
	}
	if time.Since(a.readAt) > tickInterval {
		b.refreshLocked()
	}
	return b.reserveLocked(q) == nil
}

// Admit reserves room for a job, or returns the reply to the submit as a *wire.Refusal. The reply
// is FULL only if the job is new. It is based on this node's state, so confirm it with [Node.Read]
// before sending it.
func (b *Batch) Admit(term uint64, q wire.Submit) (err error) {
	n, a := b.n, &b.n.admission.mu
	a.Lock()
	defer a.Unlock()
	var over *breach
	// Entries proposed during the wait may be counted twice, in the occupancy and as still in
	// flight, so loop until all are applied. The loop terminates because no other job is admitted
	// meanwhile.
	for over == nil || a.applied != n.admission.proposedSoFar() || over.limit == diskLimit && a.surveyed != a.applied {
		if term == 0 || n.Term() != term || b.awaitAppliedLocked(term) != nil {
			return n.Refusal()
		}
		if a.term != term || over != nil && over.limit == diskLimit {
			n.surveyCapacity(n.ctx, capacityTimeout)
			a.term, a.surveyed = term, a.applied
		}
		b.refreshLocked()
		over = b.reserveLocked(q)
		if over == nil {
			return nil
		}
	}
	n.View(func(s *queue.State) { err = s.CheckSubmit(q) })
	if err != nil {
		return err
	}
	n.admission.refused[over.limit].Add(1)
	a.refusedAt = time.Now()
	n.admission.lastRefused.Store(&refusedJob{volume{1, int64(len(q.Payload))}, a.refusedAt})
	if time.Since(a.warned) > refusalInterval {
		a.warned = a.refusedAt
		n.o.Log.Warn("refusing new jobs", "reason", over.String())
	}
	return wire.Refuse(wire.Full, "%v", over)
}

// Apply is [Node.Apply] for requests whose submits were all admitted.
func (b *Batch) Apply(term uint64, requests []byte) Pending {
	p := &b.n.admission.proposed
	p.Lock()
	defer p.Unlock()
	p.volume = p.plus(b.admitted)
	b.admitted = volume{}
	b.inFlight = true
	return b.n.propose(term, requests)
}

// awaitAppliedLocked waits until all proposed submits, and this connection's other entries, are
// applied.
func (b *Batch) awaitAppliedLocked(term uint64) error {
	a := &b.n.admission
	proposed := a.proposedSoFar()
	if proposed == a.mu.applied && !b.inFlight {
		return nil
	}
	_, err := b.n.propose(term, nil).Wait()
	if err == nil {
		a.mu.applied, b.inFlight = proposed, false
	}
	return err
}

func (b *Batch) refreshLocked() {
	a := &b.n.admission.mu
	a.occupancy, a.readAt = b.n.occupancy(), time.Now()
}

func (b *Batch) reserveLocked(q wire.Submit) *breach {
	a, job := &b.n.admission.mu, volume{1, int64(len(q.Payload))}
	total := a.admitted.plus(job)
	if over := a.occupancy.check(total.minus(a.applied), total.minus(a.surveyed)); over != nil {
		return over
	}
	a.admitted, b.admitted = total, b.admitted.plus(job)
	if !a.warned.IsZero() && time.Since(a.refusedAt) > refusalInterval {
		a.warned = time.Time{}
		b.n.o.Log.Info("accepting new jobs again")
	}
	return nil
}

func hasSubmit(requests []byte) bool {
	for r := resp.NewReader(requests); r.More(); {
		frame, err := r.Raw()
		if err != nil {
			break
		}
		q, _ := wire.ParseRequest(frame)
		if _, ok := q.(wire.Submit); ok {
			return true
		}
	}
	return false
}
