package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Ends counts the jobs of a run that have ended.
type Ends struct{ Done, Failed, Canceled int }

// Waiter is a Target that can wait for its jobs to end. The target for a jobd:// URL implements it.
type Waiter interface {
	// Wait blocks until all jobs submitted since Open have ended. It requires Options.Wait. Call it
	// after Shutdown.
	Wait(ctx context.Context) (Ends, error)
}

// CanWait reports whether the target that specs describe is a Waiter.
func CanWait(specs []string) bool {
	return len(specs) == 1 && (strings.HasPrefix(specs[0], "jobd:") || strings.HasPrefix(specs[0], "jobds:"))
}

// unended is the set of indexes of submitted jobs that are not known to have ended. Adding to a nil
// *unended does nothing.
type unended struct {
	mu  sync.Mutex
	all map[uint64]struct{}
}

func (u *unended) add(index uint64) {
	if u != nil {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.all[index] = struct{}{}
	}
}

// WaitAlso adds jobs of earlier runs to those that the [Waiter] t waits for. It returns how many of
// them the server does not have. Call it before Wait.
func WaitAlso(ctx context.Context, t Target, earlier iter.Seq2[submit.Job, error]) (missing int, err error) {
	c, ok := t.(*controller)
	if !ok {
		return 0, errors.ErrUnsupported
	}
	ids := map[string]bool{}
	var unidentified error
	for job, err := range earlier {
		switch {
		case err != nil:
			return 0, err
		case c.ids.deduplicates(job):
			ids[string(job.ID)] = true
		case c.resumed:
			ids[c.run+strconv.FormatInt(job.Line, 10)] = true
		default:
			unidentified = errors.New("the state file is from a version that did not record generated ids; check those jobs with jobsub list")
		}
	}
	err = c.watch(ctx, ids)
	return len(ids), errors.Join(err, unidentified)
}

// lookups is the maximum number of concurrent requests while waiting for jobs.
const lookups = 64

// inParallel calls f for 0 to n-1, until one call fails.
func inParallel(n int, f func(i int) error) error {
	var next atomic.Int64
	var wg sync.WaitGroup
	errs := make([]error, min(n, lookups))
	for w := range errs {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				if errs[w] = f(i); errs[w] != nil {
					next.Store(int64(n))
				}
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// watch looks up each of ids on the server. It adds the jobs that exist to t.unended and removes
// them from ids.
func (t *controller) watch(ctx context.Context, ids map[string]bool) (err error) {
	if len(ids) == 0 {
		return nil
	}
	c, err := jobs.New(t.options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	var mu sync.Mutex
	all := slices.Collect(maps.Keys(ids))
	return inParallel(len(all), func(i int) error {
		j, err := c.BriefGet(ctx, all[i])
		if err != nil && !errors.Is(err, jobs.ErrInvalid) { // no job has an invalid id
			return fmt.Errorf("%s: %w", t.name, err)
		}
		if j != nil {
			t.unended.add(j.Index)
			mu.Lock()
			defer mu.Unlock()
			delete(ids, all[i])
		}
		return nil
	})
}

const (
	fullPassInterval = time.Minute // how often all jobs are polled; far below the shortest retention, so no result expires unseen
	lastPassTimeout  = time.Second // limits the final poll, which updates the counts of an interrupted wait
	maxBatch         = 1 << 15     // most jobs polled in one batch
)

// Wait implements Waiter. It cannot return before the oldest unfinished job has ended, so it
// usually polls only that job. Its total cost is therefore linear in the number of jobs.
func (t *controller) Wait(ctx context.Context) (_ Ends, err error) {
	c, err := jobs.New(t.options)
	if err != nil {
		return Ends{}, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	w := &waiting{client: c, open: slices.Sorted(maps.Keys(t.unended.all))}
	for pause, fullAt := 50*time.Millisecond, time.Now(); ctx.Err() == nil; pause = min(2*pause, time.Second) {
		full := time.Since(fullAt) > fullPassInterval
		if full {
			fullAt = time.Now()
		}
		if err := w.pass(ctx, full); err != nil && ctx.Err() == nil {
			return w.ends, fmt.Errorf("%s: %w", t.name, err)
		}
		if len(w.open) == 0 {
			return w.ends, nil
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastPassTimeout)
	defer cancel()
	_ = w.pass(last, true)
	if len(w.open) == 0 {
		return w.ends, nil
	}
	return w.ends, fmt.Errorf("%d jobs have not ended: %w", len(w.open), ctx.Err())
}

// waiting is the progress of a Wait.
type waiting struct {
	client *jobs.Client
	open   []uint64 // ascending indexes of the jobs that were not seen to end
	ends   Ends
}

// pass polls the unfinished jobs in batches that double in size. Unless full is set, it stops after
// the first batch that contains an unfinished job.
func (w *waiting) pass(ctx context.Context, full bool) error {
	for from, size := 0, 1; from < len(w.open) && (full || from == 0); size = min(2*size, maxBatch) {
		batch := w.open[from:min(from+size, len(w.open))]
		states, err := w.states(ctx, batch)
		if err != nil {
			return err
		}
		var left []uint64
		for i, state := range states {
			switch state {
			case "": // the job ended and its record has expired
			case wire.Done:
				w.ends.Done++
			case wire.Failed:
				w.ends.Failed++
			case wire.Canceled:
				w.ends.Canceled++
			default:
				left = append(left, batch[i])
			}
		}
		ended := len(batch) - len(left)
		copy(batch[ended:], left)
		copy(w.open[ended:], w.open[:from])
		w.open, from = w.open[ended:], from+len(left)
	}
	return nil
}

// states returns the state of each job, or "" if the server no longer has it. It groups nearby
// indexes into one LIST request, so that the replies contain few unrelated jobs.
func (w *waiting) states(ctx context.Context, indexes []uint64) ([]wire.State, error) {
	const spread = 4 // a page spans at most this many indexes per requested job
	starts := []int{0}
	for i, index := range indexes {
		if start := starts[len(starts)-1]; index-indexes[start] >= uint64(min(spread*(i-start+1), wire.MaxCount)) {
			starts = append(starts, i)
		}
	}
	starts = append(starts, len(indexes))
	states := make([]wire.State, len(indexes))
	return states, inParallel(len(starts)-1, func(page int) error {
		ours := indexes[starts[page]:starts[page+1]]
		p, err := w.client.ListNoOutput(ctx, wire.List{After: ours[0] - 1, Count: int(ours[len(ours)-1]-ours[0]) + 1})
		for _, j := range p.Jobs {
			if i, found := slices.BinarySearch(ours, j.Index); found {
				states[starts[page]+i] = j.State
			}
		}
		return err
	})
}
