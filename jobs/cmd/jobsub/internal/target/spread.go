package target

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

// spread shards jobs over several targets by hash. A job always goes to the same target, regardless
// of the order of the targets. When a target is added or removed, only the jobs of that target
// move.
type spread struct {
	ts     []Target
	shards *cluster.Shards[int] // maps a key to an index in ts, by hashing with the targets' names
	ids    IDs
	legacy bool     // see Options.LegacyHash
	seeds  []uint64 // one seed per target, for the legacy hash
}

func newSpread(ts []Target, o Options) *spread {
	var seeds []uint64
	names := map[string]int{}
	for i, t := range ts {
		names[t.Parts()[0].Name] = i
		seeds = append(seeds, xxhash.Sum64String(t.Parts()[0].Name))
	}
	shards, _ := cluster.NewShards(names) // cannot fail: names is not empty
	return &spread{ts: ts, shards: shards, ids: o.IDs, legacy: o.LegacyHash, seeds: seeds}
}

// choose returns the index of a job's target. It hashes the id if the id came from the input or
// IDsAlways is set, and otherwise the payload.
func (s *spread) choose(job submit.Job) int {
	if s.legacy {
		return s.chooseLegacy(job)
	}
	if job.Own || s.ids == IDsAlways {
		return s.shards.For(job.ID)
	}
	return s.shards.For(job.Payload)
}

// Traits implements submit.Target.
func (s *spread) Traits(job submit.Job) submit.Traits {
	i := s.choose(job)
	t := s.ts[i].Traits(job)
	t.Part = i
	return t
}

// carriers holds one Ticket.Carrier value per target, so that each target's command object is
// reused even if the ticket goes to another target in between.
type carriers struct {
	of   []any
	part int
	done submit.Done
}

// Submit implements submit.Target.
func (s *spread) Submit(ctx context.Context, job submit.Job, t *submit.Ticket, done submit.Done) error {
	c, _ := t.Carrier.(*carriers)
	if c == nil {
		c = &carriers{of: make([]any, len(s.ts))}
	}
	c.part, c.done = t.Traits.Part, done
	t.Carrier = c.of[c.part]
	err := s.ts[c.part].Submit(ctx, job, t, c)
	if err != nil {
		c.back(t)
	}
	return err
}

// Prepare implements submit.Preparer.
func (s *spread) Prepare(ctx context.Context, jobs iter.Seq[submit.Job]) error {
	for i, t := range s.ts {
		p, ok := t.(submit.Preparer)
		if !ok {
			continue
		}
		err := p.Prepare(ctx, func(yield func(submit.Job) bool) {
			for job := range jobs {
				if s.choose(job) == i && !yield(job) {
					return
				}
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// ManyLanes implements submit.Preparer.
func (s *spread) ManyLanes() bool {
	return slices.ContainsFunc(s.ts, func(t Target) bool {
		p, ok := t.(submit.Preparer)
		return ok && p.ManyLanes()
	})
}

// Flush implements submit.Target.
func (s *spread) Flush(ctx context.Context) {
	for _, t := range s.ts {
		t.Flush(ctx)
	}
}

// Done implements submit.Done.
func (c *carriers) Done(t *submit.Ticket, err error) {
	done := c.done
	c.back(t)
	done.Done(t, err)
}

func (c *carriers) back(t *submit.Ticket) {
	c.of[c.part] = t.Carrier
	t.Carrier = c
	c.done = nil
}

// Shutdown implements submit.Target.
func (s *spread) Shutdown(ctx context.Context) error {
	return s.each(func(t Target) error { return t.Shutdown(ctx) })
}

// ReadBack implements Target.
func (s *spread) ReadBack(ctx context.Context, found func(id, queue, payload []byte)) error {
	for _, t := range s.ts {
		if err := t.ReadBack(ctx, found); err != nil {
			return err
		}
	}
	return nil
}

// Parts implements Target.
func (s *spread) Parts() []Part {
	var ps []Part
	for _, t := range s.ts {
		ps = append(ps, t.Parts()...)
	}
	return ps
}

// Engine implements Target.
func (s *spread) Engine() fdengine.Stats {
	var sum fdengine.Stats
	for _, t := range s.ts {
		e := t.Engine()
		sum.Accepted += e.Accepted
		sum.Settled += e.Settled
		sum.Answered += e.Answered
		sum.NotSent += e.NotSent
		sum.Maybe += e.Maybe
		sum.Sent += e.Sent
		sum.Replies += e.Replies
		sum.Writes += e.Writes
		sum.Reads += e.Reads
		sum.Replays += e.Replays
		sum.Refusals += e.Refusals
		sum.Sessions += e.Sessions
		sum.Cuts += e.Cuts
	}
	return sum
}

// Close implements Target.
func (s *spread) Close() error { return s.each(Target.Close) }

// each calls f for all targets concurrently, since each call may block, and joins the errors.
func (s *spread) each(f func(Target) error) error {
	errs := make(chan error, len(s.ts))
	for _, t := range s.ts {
		go func() { errs <- f(t) }()
	}
	var all []error
	for range s.ts {
		all = append(all, <-errs)
	}
	return errors.Join(all...)
}
