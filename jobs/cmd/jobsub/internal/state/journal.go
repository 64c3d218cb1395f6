// Package state implements the journal behind jobsub --resume. It tracks input line numbers and
// knows nothing of jobs or targets.
//
// The journal is an append-only text file. An intent record is synced before a line is sent, and
// the outcome is appended afterwards. After a crash or power loss, every line is therefore
// acknowledged, known to have failed, never sent, or in doubt.
package state

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/lanelog"
	"github.com/fdengine/fullduplex/jobs/internal/dirsync"
)

// Journal is an open state file. It is not safe for concurrent use. Flush and Close block on the
// disk.
type Journal struct {
	path string
	f    *os.File
	past *Past
	next record
	sent int64 // highest line passed to Sending, flushed or not

	evidence Evidence
	file     struct { // serializes the writes of Flush and Evidence, which begin after Start
		sync.Mutex
		size    int64  // bytes in the file's complete records
		broken  error  // set once the file can no longer be written
		taken   record // taken from the evidence, and not yet written
		takes   int64  // the last take of the evidence that is written; see Evidence.syncLane
		revoked Set    // see Evidence.Revoke
	}
}

// ErrBusy means that another process has the state file open.
var ErrBusy = errors.New("state file is in use by another process")

// Open opens or creates a state file and locks it until Close. If the file is in use, damaged or
// not a state file, Open returns an error and leaves it unchanged.
func Open(path string) (_ *Journal, err error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, unlockAndClose(f))
		}
	}()
	if err := lock(f); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	past, whole, err := parse(path, f)
	if err != nil {
		return nil, err
	}
	j := &Journal{path: path, f: f, past: past, sent: past.Sent}
	j.file.size, j.evidence.j = whole, j
	j.evidence.mu.counters, j.evidence.mu.open = past.counters.withoutOldChecked(), map[string]*openReceipt{}
	j.evidence.lanes = lanelog.New(j.evidence.syncLane)
	return j, nil
}

// Past returns the state recorded by earlier runs.
func (j *Journal) Past() *Past { return j.past }

// Start writes o as the file's header on a first run, or checks that o matches the header on a
// resumed run. It must be called before anything is recorded.
func (j *Journal) Start(o Origin) error {
	if err := j.past.Matches(j.path, o); err != nil {
		return err
	}
	// Truncate any torn write, so that the next record starts on a new line.
	if err := j.f.Truncate(j.file.size); err != nil {
		return err
	}
	if !j.past.Fresh {
		return nil
	}
	b, err := encodeOrigin(o)
	if err != nil {
		return err
	}
	if err := j.append(b); err != nil {
		return err
	}
	return dirsync.Sync(vfs.Default, filepath.Dir(j.path))
}

// Sending records the intent to send the input up to and including line. hash is the hash of the
// input up to there. The call has no effect if that line is already covered.
func (j *Journal) Sending(line int64, hash uint64) {
	if line > j.sent {
		j.sent = line
		j.next.sent, j.next.hash = line, hash
	}
}

// Date records that the lines which Sending has added since the last Flush are not sent before now.
func (j *Journal) Date(now time.Time) {
	if j.next.sent > 0 && j.next.date == 0 {
		j.next.date = now.UnixMilli()
	}
}

// Hold records that a line in doubt is resent only on request; see Past.Held.
func (j *Journal) Hold(line int64) { j.next.held.Add(line, line) }

// Again records the intent to resend a line that the target is known not to have accepted.
func (j *Journal) Again(line int64) { j.next.resent.Add(line, line) }

// Twice records the intent to resend a line that is in doubt, which may create a duplicate.
func (j *Journal) Twice(line int64) { j.next.resentInDoubt.Add(line, line) }

// Allow records that, from now on, a job that the target may have accepted can be resent up to n
// times.
func (j *Journal) Allow(n int64) {
	if n > j.past.Again {
		j.next.maxResends = n
	}
}

// Acked records that the lines first to last are acknowledged and need not be sent again.
func (j *Journal) Acked(first, last int64) {
	j.next.acked.Add(first, last)
	j.next.lost.RemoveRange(first, last)
}

// Lost revokes the acknowledgment of the lines first to last, so that the next run finds them in doubt.
func (j *Journal) Lost(first, last int64) { j.next.lost.Add(first, last) }

// Known records that the target already had the job of an acknowledged line.
func (j *Journal) Known(line int64) { j.next.known.Add(line, line) }

// Free records that the target definitely did not accept a line that was covered by Sending.
func (j *Journal) Free(line int64) { j.next.notAccepted.Add(line, line) }

// Told records that the user has excused these corrupt lines.
func (j *Journal) Told(lines Set) {
	for _, x := range lines.r {
		j.next.excused.Add(x.First, x.Last)
	}
}

// Flush writes and syncs everything recorded since the last Flush. After an error, the caller must
// not send the lines whose intent is unflushed. The records are kept, and the next Flush tries to
// write them again. After a failed sync or truncation, every later write fails.
func (j *Journal) Flush() error {
	j.next.lanes = append(j.next.lanes, j.evidence.lanes.TakePlans()...)
	if err := j.write(j.next); err != nil {
		return err
	}
	j.next.reset()
	return nil
}

// write appends r together with the pending evidence, unless both are empty.
func (j *Journal) write(r record) error {
	j.file.Lock()
	defer j.file.Unlock()
	return j.writeLocked(r)
}

func (j *Journal) writeLocked(r record) error {
	taken := &j.file.taken
	take := j.evidence.take(taken)
	r.receipts, r.queues = taken.receipts, taken.queues
	taken.newest = append(taken.newest, j.evidence.takeNewest()...)
	r.newest, r.lanes = taken.newest, slices.Concat(r.lanes, taken.lanes)
	if r.empty() {
		return nil
	}

	r.lost = r.lost.Union(j.file.revoked)
	if err := j.append(r.encode()); err != nil {
		return fmt.Errorf("state file: %w", err)
	}
	j.file.taken, j.file.takes = record{}, take
	return nil
}

// append writes b after the last complete record and syncs. It truncates a partial write.
func (j *Journal) append(b []byte) error {
	if j.file.broken != nil {
		return j.file.broken
	}
	_, err := j.f.WriteAt(b, j.file.size)
	if err == nil {
		if err = j.f.Sync(); err != nil {
			j.file.broken = err // after a failed sync, the contents on disk are unknown
			return err
		}
		j.file.size += int64(len(b))
		return nil
	}
	if e := j.f.Truncate(j.file.size); e != nil {
		j.file.broken = errors.Join(err, e)
	}
	return err
}

// records yields the records that the file holds, and stops at an error.
func (j *Journal) records() iter.Seq2[record, error] {
	return func(yield func(record, error) bool) {
		j.file.Lock()
		in := bufio.NewScanner(io.NewSectionReader(j.f, 0, j.file.size))
		j.file.Unlock()
		in.Buffer(nil, math.MaxInt)
		in.Scan() // the first line is the header
		for in.Scan() {
			r, err := decodeRecord(in.Text())
			if !yield(r, j.damaged(err)) || err != nil {
				return
			}
		}
		if err := in.Err(); err != nil {
			yield(record{}, err)
		}
	}
}

func (j *Journal) damaged(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s is damaged: %w", j.path, err)
}

// Close flushes the journal, then unlocks and closes the file.
func (j *Journal) Close() error { return errors.Join(j.Flush(), unlockAndClose(j.f)) }
