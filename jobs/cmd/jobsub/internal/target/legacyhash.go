package target

import (
	"context"
	"encoding/binary"
	"iter"
	"strconv"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// maxProbes bounds the number of jobs that DetectHash looks up.
const maxProbes = 64

// DetectHash makes t spread jobs with the same hash as the earlier runs that sent the given jobs.
// Call it before the first Submit of a resumed run. It does nothing for a single target.
//
// Each Redis target deduplicates only its own ids, so a job that is resent to another one would be
// duplicated, and state files do not name their hash. DetectHash selects Options.LegacyHash if it
// finds ids only where that hash puts them. Targets that deny SISMEMBER count as having none.
func DetectHash(ctx context.Context, t Target, sent iter.Seq2[submit.Job, error]) error {
	s, ok := t.(*spread)
	if !ok || s.legacy {
		return nil
	}
	legacy, probes := false, 0
	for job, err := range sent {
		if err != nil {
			return err
		}
		current, old := s.ts[s.choose(job)], s.ts[s.chooseLegacy(job)]
		if current == old || !old.Traits(job).Once {
			continue
		}
		if found, err := hasID(ctx, current, job); found || err != nil {
			return err
		}
		found, err := hasID(ctx, old, job)
		if err != nil {
			return err
		}
		legacy = legacy || found
		probes++
		if probes == maxProbes {
			break
		}
	}
	s.legacy = legacy
	return nil
}

// HasPlainIDs reports whether t has stored the id of one of the first lines from line on, in the form that
// earlier releases generated: prefix and the number of the line.
func HasPlainIDs(ctx context.Context, t Target, prefix string, line int64) (bool, error) {
	all := []Target{t}
	if s, ok := t.(*spread); ok {
		all = s.ts
	}
	var found atomic.Bool
	err := inParallel(len(all)*maxProbes, func(i int) error {
		id := strconv.AppendInt([]byte(prefix), line+int64(i%maxProbes), 10)
		has, err := hasID(ctx, all[i/maxProbes], submit.Job{ID: id})
		if has {
			found.Store(true)
		}
		return err
	})
	return found.Load(), err
}

// hasID reports whether t is a Redis target that has stored the job's id.
func hasID(ctx context.Context, t Target, job submit.Job) (bool, error) {
	s, ok := t.(*server)
	if !ok {
		return false, nil
	}
	cmd := new(retryingCmd)
	if s.task == nil {
		cmd.Reset("SISMEMBER").Arg(s.idsKey).ArgBytes(job.ID)
	} else if key, ok := s.task.Queue.KeyOf(string(job.ID)); ok {
		cmd.Reset("EXISTS").Arg(key)
	} else {
		return false, nil
	}
	switch err := s.reader.Do(ctx, cmd); {
	case denied(err):
		return false, nil
	case err != nil:
		return false, err
	}
	return cmd.Bool()
}

// chooseLegacy is rendezvous hashing on the job's own id, or else on its line number.
func (s *spread) chooseLegacy(job submit.Job) int {
	var line [8]byte
	key := job.ID
	if !job.Own {
		key = binary.LittleEndian.AppendUint64(line[:0], uint64(job.Line))
	}
	best, highest := 0, uint64(0)
	var d xxhash.Digest
	for i, seed := range s.seeds {
		d.ResetWithSeed(seed)
		_, _ = d.Write(key) // never fails
		if h := d.Sum64(); h > highest {
			best, highest = i, h
		}
	}
	return best
}
