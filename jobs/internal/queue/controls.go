package queue

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/jobs/wire"
)

// controls holds the state added in cluster version 3: retention, pauses, run deadlines and stored
// replies.
type controls struct {
	keepEnded, keepFailed int64
	paused                map[string]bool
	deadlines             map[string]deadline // deadlines of runs that have a timeout, by job id
	receipts              map[string]string   // stored replies for deduplication, by request id
	receiptOrder          []string            // keys of receipts, oldest first
}

func newControls() controls {
	return controls{
		keepEnded: keepEnded, keepFailed: keepFailed,
		paused: map[string]bool{}, deadlines: map[string]deadline{}, receipts: map[string]string{},
	}
}

// once deduplicates a request by id. If a request with this id has already succeeded, once appends
// the stored reply. Otherwise it calls run and appends its reply.
func (s *State) once(dst []byte, id string, run func() (reply []byte, err error)) []byte {
	if reply, ok := s.receipts[id]; ok {
		return append(dst, reply...)
	}
	reply, err := run()
	if err != nil {
		return wire.AppendError(dst, err)
	}
	if id != "" {
		s.remember(id, string(reply))
	}
	return append(dst, reply...)
}

// onceOK is like once, for a request whose reply on success is OK.
func (s *State) onceOK(dst []byte, id string, run func() error) []byte {
	return s.once(dst, id, func() ([]byte, error) { return wire.AppendOK(nil), run() })
}

func (s *State) remember(id, reply string) {
	s.receipts[id], s.receiptOrder = reply, append(s.receiptOrder, id)
	if len(s.receiptOrder) > maxReceipts {
		delete(s.receipts, s.receiptOrder[0])
		s.receiptOrder = s.receiptOrder[1:]
	}
}

func (s *State) pause(q wire.Pause) error {
	switch {
	case s.paused[q.Queue] != q.Resume: // already as requested
	case q.Resume:
		delete(s.paused, q.Queue)
		s.wakeWorkers(q.Queue)
	case len(s.paused) >= maxPaused:
		return wire.Refuse(wire.Full, "%d queues are paused, which is the limit", maxPaused)
	default:
		s.paused[q.Queue] = true
	}
	return nil
}

// wakeWorkers emits an event that wakes the queue's workers, if the queue has a job ready.
func (s *State) wakeWorkers(name string) {
	if s.Ready(name) {
		s.events = append(s.events, wire.Event{Kind: wire.Work, Queue: name})
	}
}

// Paused returns the sorted names of the paused queues.
func (s *State) Paused() []string { return slices.Sorted(maps.Keys(s.paused)) }

// Retention returns how long ended jobs are kept.
func (s *State) Retention() wire.Retention {
	return wire.Retention{Done: duration(s.keepEnded), Failed: duration(s.keepFailed)}
}

func duration(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

// retention returns how long, in milliseconds, a job that ended in the given state is kept.
func (c *controls) retention(of state) int64 {
	if of == failed {
		return c.keepFailed
	}
	return c.keepEnded
}

// retain sets the retention periods and adjusts the expiry of jobs that have already ended.
func (s *State) retain(r wire.Retention) {
	old := s.controls
	s.keepEnded, s.keepFailed = cmp.Or(r.Done.Milliseconds(), s.keepEnded), cmp.Or(r.Failed.Milliseconds(), s.keepFailed)
	if s.keepEnded == old.keepEnded && s.keepFailed == old.keepFailed {
		return
	}
	s.updateTimers(endedList, func(j *job) { j.at += s.retention(j.state) - old.retention(j.state) })
}
