package recovery

import (
	"context"
	"strings"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/redis"
)

// outcome is the documented result of one call under the faults of one column.
type outcome struct {
	failed bool
	fate   fdengine.Fate
	class  error  // sentinel that the error must match; nil if the docs name none
	code   string // code of the ServerError that the error must wrap; "" if the docs name none
	outage bool   // the error must also match ErrUnavailable
	runs   int
	sends  []string // the requests that reach a server
	more   bool     // the last request may be resent until a time limit expires
	// The call takes from atLeast to atMost.
	atLeast, atMost time.Duration
}

// prompt is the time limit for a call that waits only for a few backoffs and reconnects.
const prompt = time.Second

// model follows one call through its faults. Each rule is from docs/ERRORS.md unless it names another
// page. A rule marked "exception" is a deliberate difference between paths.
type model struct {
	*path
	column  *column
	cluster bool
	outcome

	request   string // the request that the client sends next
	wrapped   bool   // the client wraps the request in its own transaction
	onReplica bool
	maybe     bool // an earlier send may have been executed
	charged   int
}

func expect(p *path, c *column, cluster bool) outcome {
	m := model{path: p, column: c, cluster: cluster, request: p.request, onReplica: p.is(fromReplica)}
	m.wrapped = p.is(cached) || p.is(script) && (cluster || p.is(byDigest) && !p.is(idempotent))
	m.atMost = prompt
	if c.outage {
		m.unreachable()
		return m.outcome
	}
	for faults := c.faults; ; {
		var f fault
		if len(faults) > 0 {
			f = faults[0]
			if !f.forever {
				faults = faults[1:]
			}
		}
		if !m.send(f) {
			break
		}
		m.onReplica = false
	}
	if m.failed && p.is(several) { // SERVERS.md: the other master has already run its part of the call
		m.fate = fdengine.MaybeExecuted
	}
	return m.outcome
}

// fail records that the call fails. It returns false, which in the model's methods means that no
// further send follows.
func (m *model) fail(fate fdengine.Fate, class error, code string) bool {
	// Exception: a virtual connection to a single server returns the last reply, even if an earlier
	// send may have run.
	if m.maybe && !(m.is(virtual) && !m.cluster && fate == fdengine.Answered) {
		fate = fdengine.MaybeExecuted
	}
	m.failed = true
	m.fate = fate
	m.class = class
	m.code = code
	return false
}

// lasts records that the call must take between d and d+late. The margin is needed because a
// Timeout may fire 5 ms late.
func (m *model) lasts(d, late time.Duration) { m.atLeast, m.atMost = d, d+late }

// interrupted records that the call fails because of its timeout or cancellation.
func (m *model) interrupted(fate fdengine.Fate) bool {
	m.lasts(limit, 10*time.Millisecond)
	if m.column.cancel {
		return m.fail(fate, context.Canceled, "")
	}
	return m.fail(fate, fdengine.ErrTimeout, "")
}

func (m *model) unreachable() {
	switch {
	case m.column.timeout && !m.is(fateOnly):
		m.interrupted(fdengine.NotSent)
	case m.column.failFast, m.is(fateOnly): // the Fire method waits at most a second for a connection
		m.atMost = time.Second + limit
		m.fail(fdengine.NotSent, fdengine.ErrUnavailable, "")
	default:
		m.lasts(maxOutage, prompt)
		m.fail(fdengine.NotSent, fdengine.ErrUnavailable, "")
	}
}

// send applies a fault to the next send, and reports whether another follows.
func (m *model) send(f fault) bool {
	if f.kind == cutBefore {
		if m.is(lent | watch) {
			return m.fail(fdengine.NotSent, redis.ErrSessionLost, "")
		}
		return true
	}
	m.sends = append(m.sends, m.request)
	if f.code != "" {
		return m.refused(f)
	}
	m.runs++
	if m.is(deduplicated) {
		m.runs = 1
	}
	switch {
	case f.kind == silence && m.onReplica && m.column.timeout: // FAILOVER.md: the read is also sent to the primary
		return true
	case f.kind == silence:
		return m.interrupted(fdengine.MaybeExecuted)
	case f.kind == cutAfter && m.is(deduplicated) && f.forever: // PRODUCER.md: a batch is retried until its Timeout
		m.more, m.atMost = true, 3*time.Minute
		return m.fail(fdengine.MaybeExecuted, nil, "")
	case f.kind == cutAfter:
		m.maybe = true
		return m.replay(fdengine.MaybeExecuted, fdengine.ErrBudget)
	case f.kind == cutAfterReply && m.is(waits):
		return m.fail(fdengine.Answered, redis.ErrUnconfirmed, "")
	case f.kind == cutAfterReply && m.is(cursor): // FAILOVER.md: the client cannot tell which server issued the cursor
		return m.replay(fdengine.Answered, redis.ErrScanInterrupted)
	case f.kind == reshard && m.is(fanOut): // SERVERS.md: a fan-out during a topology change may be incomplete
		return m.replay(fdengine.MaybeExecuted, redis.ErrIncomplete)
	}
	return false
}

// replay reports whether a command that may have run is resent, and records the failure if not.
// spent is the error for an exhausted retry budget.
func (m *model) replay(fate fdengine.Fate, spent error) bool {
	m.charged++
	switch {
	case !m.is(idempotent) || m.is(dedicated):
		return m.fail(fate, nil, "")
	case m.charged > budget && !m.is(deduplicated):
		return m.fail(fate, spent, "")
	}
	return true
}

// refused handles an error reply.
func (m *model) refused(f fault) bool {
	redirect, retires := f.code == "MOVED" || f.code == "ASK", f.code == "LOADING" || f.code == "READONLY"
	switch transient := redirect || retires || f.code == "TRYAGAIN"; {
	case m.onReplica:
		return true
	case f.code == "NOSCRIPT" && m.is(transaction): // an error inside EXEC: the transaction has run
		m.maybe = false
		return m.fail(fdengine.Answered, nil, f.code)
	case f.code == "NOSCRIPT" && m.is(deduplicated): // exception: only known errors prove that a batch had no effect
		return m.fail(fdengine.MaybeExecuted, nil, f.code)
	case !transient && !m.otherForm(f.code):
		return m.fail(fdengine.Answered, nil, f.code)
	case !transient:
		return f.delay < limit || m.interrupted(fdengine.NotSent)
	case m.is(ordered | lent):
		return m.fail(fdengine.Answered, nil, f.code)
	case m.is(dedicated) && !m.is(virtual) && !m.cluster:
		// Exception: with one address, a borrowed connection has no other server to move to.
		return m.fail(fdengine.Answered, nil, f.code)
	case m.is(script) && !m.wrapped: // FAILOVER.md: the script may have partly run
		if !m.is(idempotent) || m.charged == budget {
			return m.fail(fdengine.Answered, nil, f.code)
		}
		m.charged, m.maybe = m.charged+1, true
		return true
	case f.code == "ASK" && m.is(watch): // see NewCluster: Watch waits for the migration to end
		m.lasts(maxOutage, prompt)
		return m.fail(fdengine.Answered, nil, f.code)
	case !f.forever:
		m.wrapped = m.wrapped && !(redirect && m.is(cached)) // after a redirect, a cached read is resent without key tracking
		return true
	}
	m.more = true
	if m.column.timeout || m.column.cancel {
		m.maybe = m.maybe || m.is(deduplicated) && m.column.cancel // PRODUCER.md: canceling the call does not stop its batch
		m.interrupted(fdengine.NotSent)
		if retires {
			m.outage, m.code = true, f.code
		}
		return false
	}
	m.lasts(maxOutage, prompt)
	if m.column.second { // one more attempt, after the engine's backoff
		m.more = false
		m.lasts(0, maxOutage/2)
	}
	switch {
	case m.is(deduplicated) && m.maybe: // PRODUCER.md: only a successful resend shows whether the batch was stored
		m.atMost = 3 * time.Minute
		return m.fail(fdengine.MaybeExecuted, fdengine.ErrTimeout, "")
	case retires && m.is(fateOnly): // the Fire method does not wait for an outage to end
		m.atLeast = 0
		return m.fail(fdengine.NotSent, nil, "")
	case m.is(deduplicated), retires && !m.is(dedicated|virtual):
		// Exception: a shared connection that is refused again and again counts as unusable.
		return m.fail(fdengine.NotSent, fdengine.ErrUnavailable, f.code)
	}
	return m.fail(fdengine.Answered, nil, f.code)
}

// otherForm switches to the fallback request for a permanent error reply, and reports whether there
// is a fallback.
func (m *model) otherForm(code string) bool {
	digest := strings.HasPrefix(m.request, "EVALSHA")
	switch ownTx := digest && !m.is(idempotent); {
	case code == "NOSCRIPT" && digest, (code == "OOM" || code == "ERR") && ownTx: // REDIS.md: EVALSHA falls back to EVAL
		m.request, m.wrapped = eval, m.cluster
	case code == "OOM" && m.wrapped, code == "ERR" && m.wrapped && m.is(cached): // SERVERS.md: resent without the client's transaction
		m.wrapped = false
	case code == "ERR" && m.is(hasOlder): // redis/doc.go: falls back to the older command
		m.request = byKey("EXPIRE") + "|1"
	default:
		return false
	}
	return true
}
