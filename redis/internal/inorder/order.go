package inorder

import (
	"errors"
	"fmt"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/command"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

// footprints records the keys and other server state that a set of pipeline commands reads or
// changes.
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

// conflicts reports whether the order of m and any command in the set matters.
func (s *footprints) conflicts(m *member) bool {
	e, args := s.source.Describe(m.index)
	return e != nil && s.set.Conflicts(e, args)
}

// repeatable reports whether m is a read that may simply run again.
func (r *recovery) repeatable(m *member) bool {
	e, _ := r.Source.Describe(m.index)
	return e != nil && e.IsRead() && m.record.Class == fdengine.Replay
}

// mayHaveRun reports whether m's last attempt may have run: it was sent and not refused.
func (r *recovery) mayHaveRun(m *member) bool {
	if m.pending {
		return m.lost
	}
	return fdengine.FateOf(m.err) != fdengine.NotSent && !r.Source.Refused(m.err)
}

// survivesReplay reports whether the refused command m may be resent although a later, conflicting
// write has run and will be replayed. That holds during a failover if m is an idempotent write: its
// reply does not depend on the later write, and the replay restores the order.
func (r *recovery) survivesReplay(m *member) bool {
	return errors.Is(m.err, fdengine.ErrUnavailable) && m.record.Class == fdengine.Replay && !r.repeatable(m)
}

var errMissedWrite = errors.New("redis: the read ran ahead of an earlier write of its pipeline")

// review checks the order of execution after each send or resend of the pipeline. It fails the
// refused commands that a later command has overtaken, and schedules a resend of the reads that ran
// ahead of a write that is still to be resent.
func (r *recovery) review() {
	// Both sets hold commands that may have run. The second omits those that will be replayed.
	ran, finished := r.footprints(), r.footprints()
	tooLate := map[*member]bool{} // reads that cannot be repeated, because a later conflicting write may have run
	for i := len(r.members) - 1; i >= 0; i-- {
		switch m := &r.members[i]; {
		case m.pending && m.refused:
			if finished.conflicts(m) || !r.survivesReplay(m) && ran.conflicts(m) {
				r.overtaken(m, fmt.Errorf("the refused command was not resent: %w", refusalIn(m.err)))
			}
		case !r.mayHaveRun(m):
		case !r.repeatable(m):
			ran.add(m)
			if !m.pending {
				finished.add(m)
			}
		case ran.conflicts(m):
			tooLate[m] = true
		}
	}
	// Keys and state that the earlier commands still to be resent touch; nil if there are none.
	var ahead *footprints
	for i := range r.members {
		m := &r.members[i]
		if !m.pending && ahead != nil && fdengine.FateOf(m.err) == fdengine.Answered && r.repeatable(m) && ahead.conflicts(m) {
			m.record.Discarded = true
			if tooLate[m] {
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

// refusalIn returns the server's error in err, without the CallError that wraps it.
func refusalIn(err error) error {
	if e, ok := err.(*fdengine.CallError); ok {
		return e.Cause
	}
	return err
}

func (r *recovery) overtaken(m *member, cause error) {
	r.decide(m, retry.Final(&fdengine.CallError{Fate: fdengine.NotSent, Sends: m.record.Sends, Class: ErrOvertaken, Cause: cause}))
}

// plan returns the pending commands that may be sent now, in order, and sets their engines. Two
// conflicting commands never go to different engines.
//
// A command that waits for the backoff holds back the later ones that conflict with it. When the
// backoff ends it is sent without them, to test whether the server accepts it now.
func (r *recovery) plan() (members []*member) {
	due := !time.Now().Before(r.due)
	if due {
		r.due = time.Time{}
	}
	blocking, planned := r.footprints(), map[*fdengine.Engine]*footprints{}
	room := r.roomForNew()
	for i := range r.members {
		m := &r.members[i]
		if !m.pending {
			continue
		}
		engine, waits := m.to, m.decision.Action == retry.Wait
		if engine == nil {
			engine = r.Source.Home(m.index)
		}
		blocked := m.record.NeedsRoom && room == 0 || blocking.conflicts(m)
		for other, content := range planned {
			blocked = blocked || (waits || other != engine) && content.conflicts(m)
		}
		if blocked || waits {
			blocking.add(m)
		}
		if blocked {
			m.decision.Action = retry.Resend // wait for the earlier conflicting commands, not for the backoff
		}
		if blocked || waits && !due {
			continue
		}
		if planned[engine] == nil {
			planned[engine] = r.footprints()
		}
		planned[engine].add(m)
		if m.record.NeedsRoom {
			room--
		}
		m.engine, members = engine, append(members, m)
	}
	return members
}

// roomForNew returns how many commands that no engine has accepted yet the next round may send.
func (r *recovery) roomForNew() int {
	accepted := 0
	for i := range r.members {
		if m := &r.members[i]; m.pending && !m.record.NeedsRoom {
			accepted++
		}
	}
	if accepted >= r.room {
		return 0
	}
	return r.room
}
