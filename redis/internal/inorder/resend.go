package inorder

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

// maxHops is how many redirects in a row the batch follows without a pause.
const maxHops = 2

// resend gives each held member an outcome. Every round settles the first of them or follows one of
// its redirects.
func (b *Batch) resend(ctx context.Context, errs []error) {
	hosts := map[*member]string{} // the servers that members were last sent to
	for b.holding.Load() {
		flights := b.plan(b.review(errs), hosts)
		if len(flights) == 0 {
			return
		}
		var all sync.WaitGroup
		for _, f := range flights {
			all.Go(func() {
				outcomes := make([]error, len(f.sent))
				_ = f.engine.DoBatch(ctx, f.sent, outcomes)
				f.collect(outcomes, errs)
			})
		}
		all.Wait()
		for _, f := range flights {
			for _, cmd := range f.sent {
				b.complete(memberOf(cmd), errs)
			}
		}
	}
}

// complete adds what earlier rounds know to the error of a member that was resent.
func (b *Batch) complete(m *member, errs []error) {
	err := errs[m.index]
	if err == nil {
		return
	}
	reply := b.source.ReplyOf(err)
	if reply == nil || !m.final {
		b.Note(err, reply)
	}
	if fdengine.FateOf(err) != fdengine.Answered {
		b.source.Fail(int(m.index), err) // a repeated read may still have its first reply
	}
	if m.maybe && (reply != nil || fdengine.FateOf(err) == fdengine.NotSent) {
		errs[m.index] = failure.WithFate(context.Background(), fdengine.MaybeExecuted, err)
	}
}

// mayHaveRun reports whether a command with this outcome was neither unsent nor finally refused.
func (b *Batch) mayHaveRun(err error) bool {
	v, _ := failure.Judge(b.source.ReplyOf(err), "")
	return fdengine.FateOf(err) != fdengine.NotSent && v.Ran != fdengine.RanNo
}

// review fails the held members that a later one has overtaken, and holds the reads that ran ahead
// of a held write. It returns the members to resend, in order.
func (b *Batch) review(errs []error) (held []*member) {
	ran := b.footprints()
	tooLate := map[*member]bool{} // the reads that can no longer be repeated
	for i := len(b.members) - 1; i >= 0; i-- {
		switch m := &b.members[i]; {
		case m.isHeld():
			if ran.conflicts(m) {
				b.overtaken(m, errs)
			}
		case !b.mayHaveRun(errs[i]):
		case !b.repeatable(m):
			ran.add(m)
		case ran.conflicts(m):
			tooLate[m] = true
		}
	}
	ahead := b.footprints()
	for i := range b.members {
		m := &b.members[i]
		if !m.isHeld() && len(held) > 0 && fdengine.FateOf(errs[i]) == fdengine.Answered && b.repeatable(m) && ahead.conflicts(m) {
			m.attempt = &attempt{held: true, maybe: tooLate[m], sends: 1}
			if tooLate[m] {
				b.overtaken(m, errs)
			}
		}
		if m.isHeld() {
			held = append(held, m)
			ahead.add(m)
		}
	}
	return held
}

func (b *Batch) overtaken(m *member, errs []error) {
	err := &fdengine.CallError{Fate: fdengine.NotSent, Sends: m.sends, Class: ErrOvertaken, Cause: errNotRun}
	if m.maybe {
		err.Fate, err.Cause = fdengine.MaybeExecuted, nil
	}
	if m.refusal != nil {
		err.Cause = refused{err.Cause, b.source.ErrorOf(m.refusal)}
	}
	m.held, errs[m.index] = false, err
	b.source.Fail(int(m.index), err)
}

var errNotRun = errors.New("the refused command was not resent")

// refused adds the server's refusal to an explanation, which may be nil.
type refused struct{ what, reply error }

func (e refused) Unwrap() error { return e.reply }

func (e refused) Error() string {
	if e.what == nil {
		return e.reply.Error()
	}
	return e.what.Error() + ": " + e.reply.Error()
}

// plan returns the next flights, no two of which conflict. A member that conflicts with another
// flight stays held, and starts afresh in a later round.
//
// A redirected member goes straight to its target. After any other refusal, the first member on a key
// goes without those that depend on it, so that the engine retries it with its usual backoff. Its
// success shows that the rest is worth sending.
func (b *Batch) plan(held []*member, hosts map[*member]string) map[*fdengine.Engine]*flight {
	flights, contents := map[*fdengine.Engine]*flight{}, map[*fdengine.Engine]*footprints{}
	blocking := b.footprints()
	for _, m := range held {
		v := m.verdict
		engine, addr := b.source.Home(int(m.index))
		m.verdict, m.prefix, m.direct = fdengine.Verdict{}, nil, false
		if v.Then == fdengine.Reroute && m.hops < maxHops {
			if port, ok := strings.CutPrefix(v.Hint.Addr, ":"); ok && !strings.Contains(port, ":") { // on the host that replied
				if hosts[m] != "" {
					addr = hosts[m]
				}
				host, _, _ := net.SplitHostPort(addr)
				v.Hint.Addr = net.JoinHostPort(host, port)
			}
			if to := b.Rerouter.Reroute(v.Hint); to != nil && to != m.flight.engine {
				engine, addr, m.prefix, m.direct = to, v.Hint.Addr, v.Hint.Prefix, true
			}
		}
		cmd := fdengine.Command(m.cmd)
		if m.aborted {
			cmd, engine = b.source.Bare(m.cmd.(Wrapper))
		}
		alone := v.Then != fdengine.Deliver && !m.direct
		blocked := blocking.conflicts(m)
		for other, content := range contents {
			blocked = blocked || (alone || other != engine) && content.conflicts(m)
		}
		if m.hops++; blocked || !m.direct {
			m.hops = 0
		}
		if blocked || alone {
			blocking.add(m)
		}
		if blocked {
			continue
		}
		f := flights[engine]
		if f == nil {
			f = &flight{batch: b, engine: engine}
			flights[engine], contents[engine] = f, b.footprints()
		}
		m.held, m.flight, hosts[m] = false, f, addr
		m.cmd, m.aborted = cmd.(speccer), false
		f.sent = append(f.sent, m.command())
		contents[engine].add(m)
	}
	return flights
}
