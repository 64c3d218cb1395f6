package submit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// This file counts and limits the queues of a load into a set; see Traits.ManyQueues.

// ErrTooManyQueues means that the input names more queues than Options.MaxQueues.
var ErrTooManyQueues = errors.New("too many queues")

// queueTally says whether the load, and this run of it, have added a job to a queue.
type queueTally struct{ filled, filledNow bool }

// queueOf returns the tally of a job that has passed prepareQueues, or nil.
func (r *Run) queueOf(job *Job, traits Traits) *queueTally {
	if !traits.ManyQueues {
		return nil
	}
	return r.queues[string(job.Queue)]
}

// countFilled notes that q, which may be nil, has got a job.
func (r *Run) countFilled(q *queueTally, now bool) {
	if q == nil {
		return
	}
	if !q.filled {
		q.filled = true
		r.outcomes.queues.Add(1)
	}
	if now && !q.filledNow {
		q.filledNow = true
		r.outcomes.queuesNow.Add(1)
	}
}

// prepareQueues admits the queues of b, and shows its pending jobs to the target.
func (r *Run) prepareQueues(ctx context.Context, b *batch, to Target) error {
	if !r.o.Input.Set {
		return nil
	}

	for i := range b.items {
		it := &b.items[i]
		if !it.isJob() || r.queues[string(it.job.Queue)] != nil || !to.Traits(it.job).ManyQueues {
			continue
		}
		if r.o.MaxQueues > 0 && len(r.queues) == r.o.MaxQueues {
			return fmt.Errorf("%w: with %.60q in %s %d, the input names more than --max-queues %d; %s, raise that limit",
				ErrTooManyQueues, it.job.Queue, r.o.Format.Unit(), it.job.Line, r.o.MaxQueues, r.o.queueAdvice())
		}
		r.queues[string(it.job.Queue)] = new(queueTally)
	}

	p, ok := to.(Preparer)
	if !ok {
		return nil
	}
	err := p.Prepare(ctx, func(yield func(Job) bool) {
		for i := range b.items {
			if b.items[i].isPending() && !yield(b.items[i].job) {
				return
			}
		}
	})
	if err != nil && ctx.Err() != nil {
		return ErrInterrupted
	}
	return err
}

// queueAdvice begins the remedy for too many queues.
func (o *Options) queueAdvice() string {
	source := "the field queue"
	if column := o.Input.Table.QueueColumn; column != "" {
		source = fmt.Sprintf("the column %q", column)
	}
	return "check that " + source + " holds the tenants, and if it does"
}

const (
	// countedBeyond is how many queues CheckQueues counts beyond the limit, to name the one that is needed.
	countedBeyond = 1_000_000
	shownQueues   = 3
)

// CheckQueues reads in, and returns the number of its queues, or ErrTooManyQueues if a run would stop at
// o.MaxQueues. It leaves the input's other faults to that run.
func (o Options) CheckQueues(ctx context.Context, in io.Reader) (int, error) {
	o = o.withDefaults()
	o.Input.Grown = nil
	l := newReader(in, o, false)

	queues := map[uint64]struct{}{}
	var shown []string
	var e inputLine
	atLeast := ""
	for atLeast == "" && l.read(&e) == nil {
		if ctx.Err() != nil {
			return 0, ErrInterrupted
		}
		if e.kind != jobLine {
			continue
		}

		queues[xxhash.Sum64(e.job.Queue)] = struct{}{}
		if len(shown) < min(len(queues), shownQueues) {
			shown = append(shown, fmt.Sprintf("%.60q", e.job.Queue))
		}
		if len(queues)-countedBeyond > o.MaxQueues {
			atLeast = "at least "
		}
	}

	if len(queues) <= o.MaxQueues {
		return len(queues), nil
	}
	return 0, fmt.Errorf("%w: the input names %s%d, such as %s, but --max-queues is %d; %s, pass --max-queues %d",
		ErrTooManyQueues, atLeast, len(queues), strings.Join(shown, ", "), o.MaxQueues, o.queueAdvice(), len(queues))
}
