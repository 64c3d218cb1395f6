package target

import (
	"sync"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/parts"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/lanelog"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// sequence follows the jobs of an [ordered] that are sent one batch at a time, in the order of the input. It is
// the lanetrace.Tracer of their senders. A lane counts only the jobs of its own slot, so a set on a cluster has a
// sequence for each slot that it uses. Every other target has one.
type sequence struct {
	q        *ordered
	series   *lanelog.Series // nil without a journal
	budget   *parts.Budget   // the size of the producer's batches
	settling sync.WaitGroup  // counts batches

	// q.mu guards the rest.
	pending int           // jobs submitted and not settled
	second  bool          // whether the pending jobs belong to the second sender
	idle    chan struct{} // closed when pending falls to 0; nil if no job waits for that

	unsent  []int64 // with a series: the lines that the producer has accepted, and not yet put into a batch
	acked   ackLog
	batches []ackedBatch           // oldest first
	latest  map[bool]state.Counter // for the second sender and the first, as of the last acknowledged batch
	keys    []string               // the lanes of the producer's batches
	rekeyed map[bool]int32         // how often the key in latest has changed
	lost    bool                   // a loss was reported
}

func (q *ordered) addSequenceLocked() *sequence {
	s := &sequence{q: q, budget: parts.NewBudget(q.window), latest: map[bool]state.Counter{}, rekeyed: map[bool]int32{}}
	if q.t.evidence != nil {
		s.series = q.t.evidence.Lanes().NewSeries(q.t.name)
	}
	q.mu.sequences = append(q.mu.sequences, s)
	return s
}

// slotTracer is the lanetrace.OneOfMany of a sequence other than the target's own.
type slotTracer struct{ *sequence }

// Opening implements lanetrace.OneOfMany. A lane is otherwise journaled with its first batch, so a run that is killed
// while it opens those of many slots would leave their keys for good.
func (t slotTracer) Opening(key string) {
	if t.series != nil {
		_ = t.q.t.evidence.AddLane(t.q.t.name, key) // Sending retries the write, or fails the batch
	}
}

// sequenceOf returns the sequence of job. The name of a set's queue is the hash tag of its keys.
func (q *ordered) sequenceOf(job submit.Job) *sequence {
	if !q.t.usesManySlots() {
		return q.own
	}

	slot := cluster.Slot(job.Queue)
	if slot == cluster.Slot(q.t.slotKey) {
		return q.own
	}
	return q.sequenceIn(slot)
}

// sequenceIn returns the sequence for another slot than that of the target's key.
func (q *ordered) sequenceIn(slot uint16) *sequence {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.bySlot[slot] == nil {
		q.mu.bySlot[slot] = q.addSequenceLocked()
	}
	return q.mu.bySlot[slot]
}
