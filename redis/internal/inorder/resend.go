package inorder

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

type returned = attempt.Returned[*fdengine.Engine]

// member is the state of one command while the failed commands of its pipeline are retried.
type member struct {
	index  int
	record retry.Record
	engine *fdengine.Engine // the engine of the last send
	err    error            // the error of the last send, or the final outcome

	pending  bool           // the command has no final outcome yet
	decision retry.Decision // how to retry the command, if it is pending
	// to is the engine that a redirect named; record.Prefix must precede the command there. If it
	// is nil, Source.Home picks the engine.
	to      *fdengine.Engine
	refused bool // the last send was refused
	lost    bool // the last send got no reply and may have run
}

// recovery retries one submitted part of a Batch after its first failure. It works in rounds: each
// resends the commands that may be sent now, and waits for all their results.
type recovery struct {
	*Batch
	ctx     context.Context
	call    retry.Record // a copy, so that the caller's record does not escape to the heap
	members []member
	// room limits the commands that a round offers for the first time. It offers none while this many
	// accepted ones are pending, so that lasting refusals do not draw the whole pipeline in.
	room   int
	due    time.Time // when the commands' shared backoff ends; zero if there is none
	outage error     // the refusal that shows the server to be unusable, until a refused command is answered
}

// minRoom keeps a small queue from multiplying the rounds.
const minRoom = 128

// settle turns errs, the results of the part p that starts at index from, into final outcomes.
func (b *Batch) settle(ctx context.Context, call *retry.Record, p *attempt.Pipeline, from int, errs []error) {
	if p.Release != nil {
		defer p.Release()
	}
	r := recovery{Batch: b, ctx: ctx, call: *call, room: max(p.Room, minRoom), members: make([]member, len(errs))}
	sent := make([]*member, len(errs))
	for i, err := range errs {
		r.members[i] = member{index: from + i, record: r.recordOf(from + i), engine: b.Engine, err: err}
		sent[i] = &r.members[i]
	}
	for len(sent) > 0 {
		for _, m := range sent {
			r.decide(m, r.outcomeOf(m))
		}
		r.review()
		sent = r.plan()
		if len(sent) == 0 && slices.ContainsFunc(r.members, func(m member) bool { return m.pending }) {
			r.call.Sleep(ctx, r.due)
			r.due = time.Now() // end the backoff even if a cancel or Close interrupted it; the resend then fails
			sent = r.plan()
		}
		r.send(sent)
	}
	call.GaveUp = r.call.GaveUp
	for i := range errs {
		errs[i] = r.members[i].err
	}
}

func (r *recovery) recordOf(i int) retry.Record {
	if r.Records != nil {
		return r.Records[i]
	}
	var spec fdengine.Spec
	if e, _ := r.Source.Describe(i); e != nil {
		spec = r.cmds[i].(fdengine.Speccer).Spec()
	}
	record := r.call.For(spec)
	record.NoReplay = len(r.noReplay) > 0 && r.noReplay[i]
	return record
}

// outcomeOf returns the outcome of m's last send, and copies the engine's retry state for the
// command into m.
func (r *recovery) outcomeOf(m *member) retry.Outcome {
	ret, ok := m.err.(*returned)
	if !ok && m.refused && fdengine.FateOf(m.err) == fdengine.Answered {
		r.outage = nil
	}
	m.refused = ok && ret.Refused
	m.lost = ok && !ret.Refused && ret.Sent == carry.Whole
	m.record.Gated = true
	m.record.NeedsRoom = ok && ret.Handle == nil
	if !ok {
		if m.err != nil && r.Source.Left(m.engine, m.err) {
			m.to, m.record.Prefix = nil, attempt.Prefix{}
			return retry.NotRun(m.err, retry.Again)
		}
		// If the engine rejected the resend, its error omits the earlier sends. Restore their
		// count.
		if e, ok := m.err.(*fdengine.CallError); ok && e.Sends < m.record.Sends {
			m.err = &fdengine.CallError{Fate: e.Fate, Sends: m.record.Sends, Class: e.Class, Cause: e.Cause}
		}
		return retry.Final(m.err)
	}
	m.err = ret.Err
	m.record.History = ret.History
	m.record.Handle = ret.Handle
	o := retry.Outcome{Err: ret.Err, Remedy: retry.Again, Sent: ret.Sent}
	if ret.Refused {
		if errors.Is(ret.Err, fdengine.ErrUnavailable) {
			r.outage = refusalIn(ret.Err)
		}
		if since := &m.record.Since; !ret.Outage.IsZero() && (since.IsZero() || ret.Outage.Before(*since)) {
			*since = ret.Outage
		}
		o.Remedy, m.to = retry.Later, ret.To
		if ret.To != nil {
			o.Remedy, o.Prefix = retry.Elsewhere, ret.Prefix
		}
	}
	return o
}

// decide applies the retry policy to outcome o: m either stays pending or gets its final outcome.
// All commands share the call's GaveUp flag, so that the whole call waits for MaxOutage only once.
func (r *recovery) decide(m *member, o retry.Outcome) {
	m.record.GaveUp = r.call.GaveUp
	m.decision = m.record.Apply(r.ctx, o)
	r.call.GaveUp = m.record.GaveUp
	m.pending = m.decision.Action.Again()
	if !m.pending {
		r.finish(m, r.explain(m, m.decision.Err))
	} else if end := m.decision.Until; m.decision.Action == retry.Wait {
		if r.due.IsZero() {
			r.due = m.record.PauseEnd(m.decision)
		} else if !end.IsZero() && end.Before(r.due) {
			r.due = end
		}
	}
}

// explain adds the outage to err if m timed out or was canceled while it waited for a usable server,
// as the engine does for the commands in its queue.
func (r *recovery) explain(m *member, err error) error {
	e, ok := err.(*fdengine.CallError)
	switch {
	case !ok || r.outage == nil || e.Sends > m.record.Sends || errors.Is(e, fdengine.ErrUnavailable):
		return err
	case !errors.Is(e, context.DeadlineExceeded) && !errors.Is(e, context.Canceled):
		return err
	case errors.Is(e, r.outage):
		return failure.Unavailable(new(*e), nil)
	}
	return failure.Unavailable(new(*e), r.outage)
}

func (r *recovery) finish(m *member, err error) {
	m.pending, m.err = false, err
	if m.record.Handle != nil {
		m.record.Handle.Settle(err)
	}
	// The command may still hold the reply to an earlier send, which must be replaced.
	if (m.record.Sends > 0 || m.record.Discarded) && fdengine.FateOf(err) != fdengine.Answered {
		r.Source.Fail(m.index, err)
	}
}

// send resends members, each on its engine, and waits for their results.
func (r *recovery) send(members []*member) {
	byEngine := map[*fdengine.Engine][]*member{}
	for _, m := range members {
		byEngine[m.engine] = append(byEngine[m.engine], m)
		if r.OnResend != nil {
			r.OnResend(m.index, m.engine)
		}
	}
	var all sync.WaitGroup
	for engine, members := range byEngine {
		p := &attempt.Pipeline{Context: r.ctx, Resend: true}
		var cmds []fdengine.Command
		for _, m := range members {
			m.record.GaveUp = r.call.GaveUp
			cmds, p.Each = append(cmds, r.cmds[m.index]), append(p.Each, m.record.Submission())
		}
		all.Go(func() {
			errs := make([]error, len(cmds))
			_ = engine.DoBatch(p, cmds, errs)
			for i, m := range members {
				m.err = errs[i]
			}
		})
	}
	all.Wait()
}
