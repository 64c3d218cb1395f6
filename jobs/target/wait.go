package target

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/submit"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Ends counts the jobs of a run that have ended.
type Ends struct{ Done, Failed, Canceled int }

// Waiter is a Target that can tell when its jobs have ended. That of a jobd:// is one.
type Waiter interface {
	// Wait returns when all jobs that were submitted since Open with Options.Wait have ended. Call it after Shutdown.
	Wait(ctx context.Context) (Ends, error)
}

// CanWait says whether the target of the specs is a Waiter.
func CanWait(specs []string) bool {
	return len(specs) == 1 && (strings.HasPrefix(specs[0], "jobd:") || strings.HasPrefix(specs[0], "jobds:"))
}

// unended are the indexes of jobs that have not ended, as far as is known. A nil one keeps none.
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
		case c.ids.remembers(job):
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

// watch moves the jobs that exist from ids to t.unended. It lists from the start, since an id may
// be older than the first run.
func (t *controller) watch(ctx context.Context, ids map[string]bool) (err error) {
	if len(ids) == 0 {
		return nil
	}
	c, err := jobs.New(t.options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	for j, err := range c.All(ctx, wire.List{Count: wire.MaxCount}) {
		if err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
		if ids[j.ID] {
			t.unended.add(j.Index)
		}
		if delete(ids, j.ID); len(ids) == 0 {
			break
		}
	}
	return nil
}

// Wait implements Waiter. It looks at the jobs from the first one on that has not ended.
func (t *controller) Wait(ctx context.Context) (ends Ends, err error) {
	c, err := jobs.New(t.options)
	if err != nil {
		return ends, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	open := t.unended.all
	for pause := 50 * time.Millisecond; len(open) > 0; pause = min(2*pause, time.Second) {
		first := slices.Min(slices.Collect(maps.Keys(open)))
		left := map[uint64]struct{}{} // a job that is not listed has ended long ago
		for j, err := range c.All(ctx, wire.List{After: first - 1, Count: wire.MaxCount}) {
			if err != nil {
				return ends, fmt.Errorf("%s: %w", t.name, err)
			}
			if _, ours := open[j.Index]; !ours {
				continue
			}
			switch j.State {
			case wire.Done:
				ends.Done++
			case wire.Failed:
				ends.Failed++
			case wire.Canceled:
				ends.Canceled++
			default:
				left[j.Index] = struct{}{}
			}
		}
		if open = left; len(open) > 0 {
			select {
			case <-time.After(pause):
			case <-ctx.Done():
				return ends, fmt.Errorf("%d jobs have not ended: %w", len(open), ctx.Err())
			}
		}
	}
	return ends, nil
}
