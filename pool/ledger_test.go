package pool_test

import (
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/pool"
)

var (
	ledgerFirst    = flag.Uint64("ledger.first", 1, "the first seed of TestLedger")
	ledgerPrograms = flag.Uint64("ledger.programs", 150, "how many programs TestLedger runs")
)

// The sockets and dials of a pool equal its statistics, stay within Size and end at zero. No socket is
// closed and no Lease fails without a documented cause, and each such cause takes effect at once.
//
// A program takes one random step at a time, and audits the ledger when the pool has come to rest.
// The ledger itself is in ledger_record_test.go, and its rules are in ledger_audit_test.go.
func TestLedger(t *testing.T) {
	for i := range *ledgerPrograms {
		synctest.Test(t, func(t *testing.T) {
			p := newProgram(t, *ledgerFirst+i)
			defer p.finish()

			for range 80 {
				p.step()
			}
		})
	}
}

// program plays the callers, the holders and the servers of one pool.
type program struct {
	*ledger
	t    *testing.T
	seed uint64
	rng  *rand.Rand
}

func oneOf[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

func newProgram(t *testing.T, seed uint64) *program {
	rng := rand.New(rand.NewPCG(seed, 0))
	l := newLedger()

	// Up to a Size of 4, no dial waits for the fence of another.
	l.options = pool.Options{
		Size:         1 + rng.IntN(4),
		FailWhenFull: rng.IntN(6) == 0,
		MaxIdle:      rng.IntN(3),
		MaxAge:       oneOf(rng, 0, 0, 4*time.Second),
		IdleTimeout:  oneOf(rng, 300*ms, 2*time.Second, time.Hour),
		DialTimeout:  3 * time.Second,
		DialFunc:     l.connect,
		Handshake:    l.handshake,
	}
	if rng.IntN(3) > 0 {
		l.options.Find = l.find
	}
	if rng.IntN(3) == 0 {
		l.options.OnPut = l.onPut
	}

	l.pool = newPool(t, l.options)
	l.moves = l.pool.Moves()
	return &program{ledger: l, t: t, seed: seed, rng: rng}
}

// An action updates the ledger, whose lock it holds. It returns the call that tells the pool, or nil.
type action func() (call func())

func (p *program) step() {
	p.do(func() func() { return p.sleep(ms) })

	weighted := []struct {
		weight int
		action action
	}{
		{50, p.lease}, {110, p.answer}, {36, p.put}, {12, p.remove}, {8, p.cancel}, {14, p.wait},
		{5, p.failOver}, {4, p.renew}, {3, p.expire}, {3, p.evict}, {4, p.spoil}, {3, p.returnAgain},
		{1, p.close},
	}
	total := 0
	for _, w := range weighted {
		total += w.weight
	}

	n := p.rng.IntN(total)
	for _, w := range weighted {
		if n < w.weight {
			p.do(w.action)
			return
		}
		n -= w.weight
	}
}

func (p *program) do(a action) {
	p.lock.Lock()
	p.steps++
	call := a()
	p.lock.Unlock()
	if call == nil {
		return
	}

	call()
	synctest.Wait()

	p.lock.Lock()
	defer p.lock.Unlock()
	p.audit()
	if len(p.faults) > 0 && !p.t.Failed() {
		p.t.Fatalf("-ledger.first=%d -ledger.programs=1\n%s", p.seed, p.report())
	}
}

// finish closes the pool, and ends all dials and leases. The audits then require zero of everything.
func (p *program) finish() {
	p.do(p.close)
	for range p.options.Size {
		p.do(p.answer)
		p.do(p.put)
	}
}

// about returns d with an offset, so that timers of different steps do not fire at the same instant.
func (p *program) about(d time.Duration) time.Duration {
	return d + time.Duration(p.rng.Int64N(int64(ms)))
}

// pick returns a random element of list that matches, or nil.
func pick[T any](rng *rand.Rand, list []*T, match func(*T) bool) *T {
	matches := slices.DeleteFunc(slices.Clone(list), func(e *T) bool { return !match(e) })
	if len(matches) == 0 {
		return nil
	}
	return oneOf(rng, matches...)
}

func (p *program) sleep(d time.Duration) func() { return func() { time.Sleep(d) } }

func (p *program) wait() func() {
	d := oneOf(p.rng, 200*ms, 600*ms, 600*ms, 1500*ms, 3*time.Second)
	p.note("wait %v", d)
	return p.sleep(d)
}

func (p *program) lease() func() {
	c := &caller{id: len(p.callers), step: p.steps, stubborn: p.rng.IntN(4) == 0}
	c.findsFull = p.stats.Leased == p.options.Size
	p.callers = append(p.callers, c)

	ctx := context.WithValue(context.Background(), callerKey{}, c)
	limit := time.Now().Add(p.about(oneOf(p.rng, 100*ms, 500*ms, 4*time.Second)))
	switch p.rng.IntN(5) {
	case 0:
		c.limit = limit
		ctx, c.cancel = context.WithDeadline(ctx, limit)
	case 1, 2:
		c.limit = limit
		c.detaches = true
		ctx, c.cancel = context.WithCancel(dialctx.Until(ctx, limit))
	default:
		ctx, c.cancel = context.WithCancel(ctx)
	}

	p.note("caller %d leases: limit %v, detaches %v", c.id, max(time.Until(c.limit), 0), c.detaches)
	return func() { go p.call(ctx, c) }
}

func (p *program) cancel() func() {
	c := pick(p.rng, p.callers, func(c *caller) bool { return !c.returned })
	if c == nil {
		return nil
	}

	p.note("caller %d cancels", c.id)
	c.canceled = true
	return c.cancel
}

// answer lets one dial finish its present phase.
func (p *program) answer() func() {
	slices.SortStableFunc(p.dials, func(a, b *dial) int { return a.caller.id - b.caller.id })
	if len(p.dials) == 0 {
		return nil
	}

	d := oneOf(p.rng, p.dials...)
	var err error
	if p.rng.IntN(12) == 0 {
		err = errBoom
	}

	p.note("phase %s of caller %d returns %v", d.phase, d.caller.id, err)
	return func() { d.answer <- err }
}

func (p *program) put() func() {
	s := pick(p.rng, p.sockets, (*socket).held)
	if s == nil {
		return nil
	}

	c := s.lease
	switch p.rng.IntN(20) {
	case 0:
		c.MarkBroken()
	case 1:
		c.Unread = []byte("push")
	case 2:
		c.MarkHandoff()
		s.handoff = true
	case 3:
		s.onPut = oneOf[error](p.rng, errBoom, io.EOF, syscall.ECONNRESET)
	case 4, 5:
		at := time.Now().Add(oneOf(p.rng, 0, 400*ms, time.Minute))
		c.ExpireBy(at)
		s.expires = earlier(s.expires, at)
	}

	p.note("put %v: broken %v, unread %q, handoff %v, OnPut %v", s, c.Broken(), c.Unread, s.handoff, s.onPut)
	p.recordPut(s)
	return func() { p.pool.Put(c) }
}

func (p *program) remove() func() {
	s := pick(p.rng, p.sockets, (*socket).held)
	if s == nil {
		return nil
	}

	c := s.lease
	if p.rng.IntN(5) == 0 {
		c.MarkBroken()
	}
	why := oneOf[error](p.rng, nil, errBoom, io.EOF, syscall.ECONNRESET, syscall.EPIPE, context.Canceled, context.DeadlineExceeded)

	p.note("remove %v: %v, broken %v", s, why, c.Broken())
	p.recordRemove(s, why)
	return func() { p.pool.Remove(c, why) }
}

// returnAgain ends a lease that has already ended.
func (p *program) returnAgain() func() {
	if len(p.ended) == 0 {
		return nil
	}

	p.note("return an old lease")
	p.ignored++
	c := oneOf(p.rng, p.ended...)
	return oneOf(p.rng, func() { p.pool.Put(c) }, func() { p.pool.Remove(c, errBoom) })
}

// spoil has the server of an idle connection close it, or send a byte.
func (p *program) spoil() func() {
	s := pick(p.rng, p.sockets, (*socket).idle)
	if s != nil {
		s.spoiled = oneOf(p.rng, pool.ReasonPeerClosed, pool.ReasonStray)
		p.note("spoil %v: %s", s, s.spoiled)
	}
	return nil
}

// failOver gives the role to a random server. The pool learns that from Moved, or from its next Find.
func (p *program) failOver() func() {
	if p.options.Find == nil {
		return nil
	}

	addr := fmt.Sprintf("server%d.test:1", p.rng.IntN(3))
	p.primary = addr
	if p.rng.IntN(3) == 0 {
		p.note("%s is the primary, unannounced", addr)
		return nil
	}

	abort := p.rng.IntN(2) == 0
	p.note("moved to %s, abort %v", addr, abort)
	p.recordMove(2*p.steps, addr, abort)
	return func() { p.pool.Moved(addr, abort) }
}

func (p *program) renew() func() {
	within := oneOf(p.rng, 0, 500*ms, 2*time.Second)
	p.note("renew within %v", within)

	for _, s := range p.sockets {
		s.renewFrom = earlier(s.renewFrom, time.Now())
		s.renewBy = later(s.renewBy, time.Now().Add(within))
	}
	return func() { p.pool.Renew(within) }
}

// someAge returns the time at which a socket was created, or the next instant.
func (p *program) someAge() time.Time {
	if len(p.sockets) == 0 {
		return time.Now()
	}
	return oneOf(p.rng, p.sockets...).created.Add(time.Duration(p.rng.IntN(2)))
}

func (p *program) expire() func() {
	t := p.someAge()
	p.note("expire those older than %v", time.Since(t))
	p.expireBefore = later(p.expireBefore, t)
	return func() { p.pool.Expire(t) }
}

func (p *program) evict() func() {
	t := p.someAge()
	p.note("evict those older than %v", time.Since(t))

	for _, s := range p.sockets {
		switch {
		case !s.created.Before(t):
		case s.held():
			s.handoff = true
		case s.idle():
			s.condemned = pool.ReasonMoved
		}
	}
	return func() { p.pool.Evict(t) }
}

func (p *program) close() func() {
	p.note("close")
	p.closed = true
	p.lost = nil
	return func() { _ = p.pool.Close() }
}
