package inorder

import (
	"errors"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// footprints is a set of members.
type footprints struct {
	source Source
	set    command.Footprints
}

func (b *Batch) footprints() *footprints {
	return &footprints{b.Source, command.NewFootprints(b.Sharded)}
}

func (s *footprints) add(m *member) {
	if e, args := s.source.Describe(m.index); e != nil {
		s.set.Add(e, args)
	}
}

// conflicts reports whether the order of m and a member of the set matters.
func (s *footprints) conflicts(m *member) bool {
	e, args := s.source.Describe(m.index)
	return e != nil && s.set.Conflicts(e, args)
}

// repeatable reports whether m is a read that may simply run again.
func (r *recovery) repeatable(m *member) bool {
	e, _ := r.Source.Describe(m.index)
	return e != nil && e.IsRead() && m.record.Class == fdengine.Replay
}

// mayHaveRun reports whether the last send of m was neither unsent nor refused.
func (r *recovery) mayHaveRun(m *member) bool {
	if m.pending {
		return m.lost
	}
	return fdengine.FateOf(m.err) != fdengine.NotSent && !r.Source.Refused(m.err)
}

// survivesReplay reports whether the refused m may be resent ahead of the replay of a later write. That
// is so in a failover, if m is an idempotent write: its reply does not depend on that write, and the
// replay restores the order.
func (r *recovery) survivesReplay(m *member) bool {
	return errors.Is(m.err, fdengine.ErrUnavailable) && m.record.Class == fdengine.Replay && !r.repeatable(m)
}

var errMissedWrite = errors.New("redis: the read ran ahead of an earlier write of its pipeline")

// review fails the refused members that a later one has overtaken, and makes the reads pending that
// ran ahead of a pending write.
func (r *recovery) review() {
	ran, finished := r.footprints(), r.footprints() // the latter without those that will be replayed
	tooLate := map[*member]bool{}                   // the reads that can no longer be repeated
	for i := len(r.members) - 1; i >= 0; i-- {
		switch m := &r.members[i]; {
		case m.pending && m.refused:
			if finished.conflicts(m) || !r.survivesReplay(m) && ran.conflicts(m) {
				r.overtaken(m, fmt.Errorf("the refused command was not resent: %w", refusalIn(m.err)))
			}
		case !r.mayHaveRun(m):
		case !r.repeatable(m):
			if ran.add(m); !m.pending {
				finished.add(m)
			}
		case ran.conflicts(m):
			tooLate[m] = true
		}
	}
	var ahead *footprints // the pending members; nil until there is one
	for i := range r.members {
		m := &r.members[i]
		if !m.pending && ahead != nil && fdengine.FateOf(m.err) == fdengine.Answered && r.repeatable(m) && ahead.conflicts(m) {
			if m.record.Discarded = true; tooLate[m] {
				r.overtaken(m, nil)
			} else {
				m.refused = false
				r.decide(m, retry.NotRun(errMissedWrite, retry.Again))
			}
		}
		if m.pending {
			if ahead == nil {
				ahead = r.footprints()
			}
			ahead.add(m)
		}
	}
}

// refusalIn returns the server's error without the fate of its command.
func refusalIn(err error) error {
	if e, ok := err.(*fdengine.CallError); ok {
		return e.Cause
	}
	return err
}

func (r *recovery) overtaken(m *member, cause error) {
	r.decide(m, retry.Final(&fdengine.CallError{Fate: fdengine.NotSent, Sends: m.record.Sends, Class: ErrOvertaken, Cause: cause}))
}

// plan returns the pending members that may be sent now, in order, and sets their engines. No two that
// conflict go to different engines.
//
// A member that waits for the backoff holds up those that depend on it. When the backoff ends it goes
// without them: its success shows that the rest is worth sending.
func (r *recovery) plan() (members []*member) {
	due := !time.Now().Before(r.due)
	if due {
		r.due = time.Time{}
	}
	blocking, planned := r.footprints(), map[*fdengine.Engine]*footprints{}
	for i := range r.members {
		m := &r.members[i]
		if !m.pending {
			continue
		}
		engine, waits := m.to, m.decision.Action == retry.Wait
		if engine == nil {
			engine = r.Source.Home(m.index)
		}
		blocked := blocking.conflicts(m)
		for other, content := range planned {
			blocked = blocked || (waits || other != engine) && content.conflicts(m)
		}
		if blocked || waits {
			blocking.add(m)
		}
		if blocked {
			m.decision.Action = retry.Resend // it waits for those ahead of it instead
		}
		if blocked || waits && !due {
			continue
		}
		if planned[engine] == nil {
			planned[engine] = r.footprints()
		}
		planned[engine].add(m)
		m.engine, members = engine, append(members, m)
	}
	return members
}
