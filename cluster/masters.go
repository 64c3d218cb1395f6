package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/panics"
)

// Role is what one server says about who is the primary.
type Role struct {
	Primary bool   // it is the primary itself
	Master  string // else the address of the one that it follows, as it announces it; "" = nobody
	Term    uint64 // of that primary; 0 = these servers have none
	// Lineage holds IDs of the server's process and replication history; any may be empty. A server
	// that shares one with the last primary is preferred to a server that shares none.
	Lineage [3]string
	// LinkDown is set for a replica whose replication link to Master is not up.
	LinkDown bool
	// SyncPending is set for a primary that has accepted a replica and is preparing or sending its snapshot.
	SyncPending bool
}

// MastersOptions configure Masters. Addrs and Ask are required.
type MastersOptions struct {
	Addrs []string // as ParseAddrs returns them
	// Ask returns what the server at addr says. It is called from several goroutines and must return
	// soon after ctx ends.
	Ask func(ctx context.Context, addr string) (Role, error)
	// Map translates addresses that clients cannot reach; see Announced. nil: none.
	Map func(addr string) string
	// Moved is called with the address of the primary when that is another one than before, before Find
	// returns it: for pool.Pool.Moved. It must not wait for a Find. nil: nobody wants to know.
	Moved func(addr string)
}

// Masters finds the primary among several servers. It asks all of them at once, when somebody needs
// to know. The highest term is right; of equals the one that was found last, then the one with most
// replicas, then the first of the list. A server that no one listed is found when a replica names it.
// All methods are safe for concurrent use.
type Masters struct {
	o       MastersOptions
	rounds  rounds[string]
	known   atomic.Pointer[string]
	term    uint64    // of the known one; owned by the goroutine
	lineage [3]string // likewise
}

// NewMasters starts Masters, which asks nothing before the first Find.
func NewMasters(o MastersOptions) *Masters {
	m := &Masters{o: o}
	m.o.Addrs = slices.Clone(o.Addrs)
	m.known.Store(new(string))
	m.rounds.ask = m.ask
	m.rounds.pace = func() (gap, jitter time.Duration) { return 20 * time.Millisecond, 0 }
	m.rounds.start()
	return m
}

// Find is a pool.Options.Find. Errors: ctx.Err(); ErrClosed; ErrClusterNotReady when servers answer
// and none is the primary; what came of asking, when none answers.
func (m *Masters) Find(ctx context.Context, failed bool) (string, error) {
	known := *m.known.Load()
	if known != "" && !failed {
		return known, nil
	}
	return m.rounds.wait(ctx, known == "")
}

// Refresh is a reason to ask: a primary that does not answer. It never blocks.
func (m *Masters) Refresh() { m.rounds.soon() }

// Close ends the goroutine and every Find.
func (m *Masters) Close() { m.rounds.cancel() }

// Done is closed when the goroutine has ended.
func (m *Masters) Done() <-chan struct{} { return m.rounds.done }

// ask is one round.
func (m *Masters) ask(ctx context.Context) (string, time.Duration, error) {
	const never = 1000 * time.Hour
	all := askAll(ctx, m.o.Addrs, 2*time.Second, func(ctx context.Context, addr string) (Role, error) {
		r, err := m.o.Ask(ctx, addr)
		r.Master = Announced(r.Master, addr, m.o.Map)
		return r, err
	}, func(all []said[Role]) bool {
		return slices.ContainsFunc(all, func(s said[Role]) bool {
			return s.err == nil && s.answer.Primary && s.answer.Term >= m.term && (m.lineage == [3]string{} || m.continues(s))
		})
	})
	m.rejectForeign(all)
	known := *m.known.Load()
	addr, term := primary(m.o.Addrs, all, known, m.term)
	if addr != "" {
		if known != "" && known != addr && m.o.Moved != nil {
			if err := panics.Isolate("Moved", func() error { m.o.Moved(addr); return nil }); err != nil {
				return "", never, err
			}
		}
		m.known.Store(&addr)
		m.term = term
		if i := slices.Index(m.o.Addrs, addr); i >= 0 {
			m.lineage = all[i].answer.Lineage
		}
		return addr, never, nil
	}
	if found, why := answers(all); len(found) == 0 {
		return "", never, why
	}
	return "", never, fmt.Errorf("%w: %w", ErrClusterNotReady, noPrimary(m.o.Addrs, all))
}

// primary is the decision: the address of the primary and its term; "" when there is none. all[i] is
// what addrs[i] said.
func primary(addrs []string, all []said[Role], known string, least uint64) (addr string, term uint64) {
	support := map[string]int{known: len(all) + 1} // a lagging replica must not lead back to an old primary
	for _, s := range all {
		if s.err == nil {
			support[s.answer.Master]++
		}
	}
	better := func(a string, t uint64) bool {
		return t >= least && (addr == "" || t > term || t == term && support[a] > support[addr])
	}
	for i, s := range all {
		if s.err == nil && s.answer.Primary && better(addrs[i], s.answer.Term) {
			addr, term = addrs[i], s.answer.Term
		}
	}
	if addr != "" {
		return addr, term
	}
	for _, s := range all {
		named := s.answer.Master // of those that were asked themselves none is it
		if s.err == nil && named != "" && !slices.Contains(addrs, named) && better(named, s.answer.Term) {
			addr, term = named, s.answer.Term
		}
	}
	return addr, term
}

// noPrimary says what each server is instead.
func noPrimary(addrs []string, all []said[Role]) error {
	var each []error
	for i, s := range all {
		switch {
		case s.err != nil:
			each = append(each, s.err)
		case s.answer.Primary:
			each = append(each, fmt.Errorf("%s is a stale primary from term %d", addrs[i], s.answer.Term))
		case s.answer.Master == "":
			each = append(each, fmt.Errorf("%s is not a primary", addrs[i]))
		default:
			each = append(each, fmt.Errorf("%s is a replica of %s", addrs[i], s.answer.Master))
		}
	}
	return errors.Join(each...)
}
