package queue

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/jobs/internal/rules"
	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

// Read reads a snapshot or backup of any released format, one record at a time. It fails unless
// the input is complete and its checksums match.
func Read(from io.Reader) (*State, error) {
	return ReadStored(from, nil, func([]byte) (Ref, error) { return Ref{}, nil })
}

// ReadStored is like [Read], but returns a State backed by storage. It passes each payload and
// output to put, which returns the value's location, or a zero Ref to keep the value in memory.
func ReadStored(from io.Reader, storage Storage, put func([]byte) (Ref, error)) (*State, error) {
	r := newRecords(from)
	s := NewStored(storage)
	r.next()
	format := r.int()
	if r.err == nil && format > newestFormat {
		return nil, newer(format, newestFormat)
	}
	s.now, s.last = r.int(), uint64(r.int())
	queues, jobs := r.int(), r.int()
	if format != 1 {
		s.version = int(r.int())
		s.horizon = r.int()
		s.rewound = r.int()
	}
	var totals []wire.Queue
	for ; queues > 0 && r.err == nil; queues-- {
		r.next()
		q := wire.Queue{Name: r.text()}
		q.Submitted = uint64(r.int())
		q.Done = uint64(r.int())
		q.Failures = uint64(r.int())
		totals = append(totals, q)
	}
	for ; jobs > 0 && r.err == nil; jobs-- {
		r.err = s.readJob(r, format, put)
	}
	s.restoreTotals(totals)
	if s.version >= 3 {
		err := s.readControls(r.chunks())
		r.err = cmp.Or(r.err, err)
	}
	if err := r.finish(format, s.version); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadSnapshot, err)
	}
	if s.version > rules.Newest {
		return nil, newer(int64(s.version), rules.Newest)
	}
	return s, nil
}

func newer(got, most int64) error {
	return fmt.Errorf("state of version %d: this program reads version 1 to %d: %w", got, most, ErrNewerVersion)
}

func (s *State) readJob(r *records, format int64, put func([]byte) (Ref, error)) error {
	r.next()
	if r.err != nil {
		return r.err
	}
	record, err := wire.ReadRecord(&r.fields)
	if err != nil {
		return err
	}
	j := newJob(&record)
	d := j.view()
	j.hash = uint64(r.int())
	d.reportedToken = uint64(r.int())
	j.at = r.int()
	j.setDetails(d)
	is := slices.Index(names[:], record.State)
	if is < 1 {
		return fmt.Errorf("job %.128q has the unknown state %.20q", record.ID, record.State)
	}
	if len(record.Errors) > maxErrors {
		return fmt.Errorf("job %.128q has %d errors", record.ID, len(record.Errors))
	}
	for which := range j.values() {
		b := *valueOf(&record, which)
		if len(b) == 0 {
			continue
		}
		at, err := put(b)
		if err != nil {
			return err
		}
		j.set(which, b, at)
	}
	ready := r.int() == 1
	if format != 1 {
		j.seen = r.int()
		if r.int() == 1 {
			j.edit().unconfirmed = true
		}
		s.attach(j, r.text())
	} else if state(is) != done && state(is) != canceled && j.hash != hash(&record.Job) {
		// Format 1 has no checksum, but the deduplication hash covers queue and payload.
		return fmt.Errorf("the payload of job %.128q does not match its hash", record.ID)
	}
	if s.version >= 4 {
		if r.int() == 1 {
			j.edit().rescheduled = true
		}
		if request := uint64(r.int()); request != 0 {
			j.editExtras().request = request
		}
	}
	if s.version >= 5 {
		if r.int() == 1 {
			j.edit().snoozed = true
		}
		if rank := uint64(r.int()); rank != 0 {
			j.editExtras().rank = rank
		}
	}
	s.restore(j, record.Queue, state(is), ready)
	return r.err
}

// restore adds a job that was read from a snapshot to the State.
func (s *State) restore(j *job, queue string, is state, ready bool) {
	s.add(j, queue)
	s.setState(j, is)
	for which := range j.values() {
		s.bytes[min(which, output)] += int64(j.size(which))
	}
	if ready {
		s.move(j, readyList, j.at)
	} else {
		s.move(j, j.timerList(), j.at)
	}
}

func (s *State) restoreTotals(totals []wire.Queue) {
	for _, t := range totals {
		if q := s.queues[t.Name]; q != nil {
			q.Submitted = t.Submitted
			q.Done = t.Done
			q.Failures = t.Failures
		}
	}
}

// records reads the arrays of a snapshot. It keeps the first error.
type records struct {
	frames *bufio.Scanner
	fields resp.Reader // reads the fields of the current record
	sum    *xxhash.Digest
	err    error
}

func newRecords(from io.Reader) *records {
	const maxRecord = 16 << 20
	frames, scanner := bufio.NewScanner(from), resp.NewScanner(resp.Limits{})
	frames.Buffer(make([]byte, 64<<10), maxRecord)
	frames.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		n, _, _, err := scanner.Next(data)
		if n > 0 {
			return n, data[:n], err
		}
		if atEOF && len(data) > 0 {
			err = cmp.Or(err, io.ErrUnexpectedEOF)
		}
		return 0, nil, err
	})
	return &records{frames: frames, sum: xxhash.New()}
}

func (r *records) next() {
	if r.err != nil {
		return
	}
	if !r.frames.Scan() {
		r.err = cmp.Or(r.frames.Err(), io.ErrUnexpectedEOF)
		return
	}
	_, _ = r.sum.Write(r.frames.Bytes())
	r.fields = resp.NewReader(r.frames.Bytes())
	_, r.err = r.fields.Array()
}

// finish checks the trailer and that nothing follows.
func (r *records) finish(format int64, version int) error {
	if format != 1 {
		want := trailer(r.sum.Sum64(), version)
		r.next()
		if r.err == nil && !bytes.Equal(r.frames.Bytes(), want) {
			return errors.New("checksum mismatch")
		}
	}
	if r.err == nil && r.frames.Scan() {
		return errors.New("data follows the last record")
	}
	return cmp.Or(r.err, r.frames.Err())
}

func (r *records) int() (n int64) {
	if r.err == nil {
		n, r.err = r.fields.Int()
	}
	return n
}

func (r *records) text() (s string) {
	if r.err == nil {
		s, r.err = r.fields.Text()
	}
	return s
}
