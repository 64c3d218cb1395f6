package state

import (
	"os"
	"slices"
	"time"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/lanelog"
)

// Lanes returns the record of the positions that this run's lines take in the lanes of producers.
func (e *Evidence) Lanes() *lanelog.Log { return e.lanes }

// AddLane durably makes the lane at key a counter, before it has had a job.
func (e *Evidence) AddLane(target, key string) error { return e.syncLane(target, key, nil) }

// syncLane writes fields of that record, and makes the lane at key a counter if it is none yet. The lanes that
// wait for the file at the same time share one sync.
func (e *Evidence) syncLane(target, key string, fields []string) error {
	e.mu.Lock()
	e.sealLocked()
	if e.mu.counters.find(key) == nil {
		c := Counter{Target: target, Key: key, Time: time.Now().Unix(), Lasting: true}
		e.mu.counters.set(c)
		e.mu.receipts = append(e.mu.receipts, receipt{Counter: c})
	}
	e.mu.lanes = append(e.mu.lanes, fields...)
	takes := e.mu.takes
	e.mu.Unlock()

	e.j.file.Lock()
	defer e.j.file.Unlock()
	if e.j.file.takes > takes {
		return nil
	}
	return e.j.writeLocked(record{})
}

// InFlight returns the lines in doubt that earlier runs last planned for a lane. It omits those that
// were recorded as lost after their last send, since no lane can clear them. It reads the whole file
// if there is a line in doubt.
func (e *Evidence) InFlight() ([]lanelog.Job, error) {
	if e.j.past.Doubts() == 0 {
		return nil, nil
	}
	lost, err := e.lostSinceSent()
	if err != nil {
		return nil, err
	}
	jobs, err := lanelog.Replay(func(yield func(lanelog.Entry, error) bool) {
		for r, err := range e.j.records() {
			entry := lanelog.Entry{Fields: r.lanes}
			if resent := r.resent.Union(r.resentInDoubt); len(resent.r) > 0 {
				entry.Resent = resent.Has
			}
			if !yield(entry, err) {
				return
			}
		}
	}, func(line int64) bool { return e.j.past.Doubt(line) && !lost.Has(line) })

	for i := range jobs {
		jobs[i].ReusesID = e.j.past.Held.Has(jobs[i].Line)
	}
	return jobs, err
}

// LoadInFlight is like [Evidence.InFlight] for a state file that it neither locks nor changes. past must
// be what Load has returned for that file.
func LoadInFlight(path string, past *Past) ([]lanelog.Job, error) {
	if past.Doubts() == 0 {
		return nil, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	j := &Journal{path: path, f: f, past: past}
	j.file.size, j.evidence.j = past.size, j
	return j.evidence.InFlight()
}

// lostSinceSent returns the lines that were recorded as lost, and not sent again after that.
func (e *Evidence) lostSinceSent() (lost Set, _ error) {
	if len(e.j.past.Lost.r) == 0 {
		return lost, nil
	}
	for r, err := range e.j.records() {
		if err != nil {
			return lost, err
		}
		for _, x := range slices.Concat(r.resent.r, r.resentInDoubt.r) {
			lost.RemoveRange(x.First, x.Last)
		}
		for _, x := range r.lost.r {
			lost.Add(x.First, x.Last)
		}
	}
	return lost, nil
}

// Correct durably records what a target has shown about lines of earlier runs, and applies it to
// [Journal.Past]. Call it before the run reads that. The lines in doubt are either stored or not
// stored; the latter has no effect on a line that an earlier send may have stored. The lines in
// unproven were acknowledged, and are in doubt again until this or a later run sends them.
func (e *Evidence) Correct(stored, notStored, unproven Set) error {
	return e.correct(record{acked: stored, notAccepted: notStored.Clone(), lost: unproven})
}

// Settle is Correct for the verdicts of a lane. known is the counted lines that were dropped for their ids.
func (e *Evidence) Settle(counted, known, notCounted Set) error {
	return e.correct(record{acked: counted, known: known, notAccepted: notCounted.Clone()})
}

func (e *Evidence) correct(r record) error {
	for _, x := range e.j.past.Twice.r {
		r.notAccepted.RemoveRange(x.First, x.Last)
	}
	if err := e.j.write(r); err != nil {
		return err
	}
	e.j.past.apply(&r)
	return nil
}
