package login

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/fdengine/fullduplex/pool"
)

// RetryPause is the delay before an open connection repeats a login that has failed.
const RetryPause = time.Second

// Server is the connections to one server.
type Server interface {
	// Connected reports whether a connection is open or being dialed. It must not block.
	Connected() bool
	// Check returns an error unless the server accepts t.
	Check(ctx context.Context, t *Token) error
	// Renew replaces the connections, each at a random time within the given duration.
	Renew(within time.Duration)
}

// Keeper holds the login for one server. It keeps to the old token until the server has accepted
// the new one, so that a wrong or premature token closes no working connection. It is safe for
// concurrent use.
type Keeper struct {
	source *Source
	server Server
	wake   chan struct{} // capacity 1; signals to Run that a dial has set or revoked the token of the term

	// The lock orders each dial and the start of a term, so that a connection with an earlier token
	// is always older than term.began.
	mu struct {
		sync.Mutex
		term         term
		refused      []*Token // the last few tokens that the server has refused
		refusedDials int      // the dials that the server has refused since it last accepted one
		failed       failedChecks
	}
}

// term is the period in which a Keeper uses one token.
type term struct {
	token  *Token        // the oldest token of the term's connections; nil until there is one
	began  time.Time     // older connections have an earlier token
	spread time.Duration // the time over which those are renewed
	ended  context.Context
	end    context.CancelFunc
}

// failedChecks is a series of checks that the server has not passed, with any tokens. It is zero if
// there is none.
type failedChecks struct{ since, retryAt time.Time }

// NewKeeper returns a Keeper for server, whose owner must call Run. If server is nil, the Keeper
// is for temporary connections: it prefers the newest token, and needs no Run.
func NewKeeper(source *Source, server Server) *Keeper {
	k := &Keeper{source: source, server: server, wake: make(chan struct{}, 1)}
	k.mu.term.ended, k.mu.term.end = context.WithCancel(context.Background())
	return k
}

func (k *Keeper) current() term {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.term
}

func (k *Keeper) failedChecks() failedChecks {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.failed
}

func (k *Keeper) setFailedChecks(failed failedChecks) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.failed = failed
}

// Credentials implements pool.Options.Credentials. It supplies the first token that the server has
// not refused: that of the other connections, the newest one, or the source's fallback. It waits
// for the source only if there is no token yet, after a refusal, or if the token fell due while no
// Keeper was running.
func (k *Keeper) Credentials(ctx context.Context) (username, password string, err error) {
	k.mu.Lock()
	t := k.mu.term.token
	if t == nil && k.mu.refusedDials >= 2 {
		t = k.source.fallback() // it would never get a turn if each fetch returns a new token
	}
	k.mu.Unlock()
	if !k.worthTrying(t) {
		t, err = k.source.token(ctx)
	}
	switch fallback := k.source.fallback(); {
	case k.worthTrying(t):
	case k.worthTrying(fallback) && ctx.Err() == nil:
		t = fallback
	default: // all were refused, so start over
		k.mu.Lock()
		k.mu.refused = nil
		k.mu.Unlock()
	}
	if t == nil {
		return "", "", err
	}
	username, password = t.Reveal()
	return username, password, nil
}

// AwaitUntried reports whether to dial again after this many refusals, of which last is the latest.
// It allows one newly fetched token, for which it waits, and the fallback, unless they were refused.
func (k *Keeper) AwaitUntried(ctx context.Context, last error, refusals int) bool {
	if !IsRefused(last) {
		return false
	}
	if refusals == 1 {
		select {
		case <-time.After(minPause - time.Since(k.source.last.Load().ended)):
		case <-ctx.Done():
			return false
		}
		if t, err := k.source.token(ctx); err == nil && k.worthTrying(t) {
			return true
		}
	}
	return refusals <= 2 && k.worthTrying(k.source.fallback())
}

func (k *Keeper) worthTrying(t *Token) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return t != nil && !slices.ContainsFunc(k.mu.refused, t.equal)
}

// Dialed records the result of the handshake of d.
func (k *Keeper) Dialed(d *pool.Dial, err error) {
	t := k.source.lookUp(d.Username, d.Password, k.current().token)
	k.mu.Lock()
	defer k.mu.Unlock()
	current := &k.mu.term
	if IsRefused(err) {
		const kept = 3 // as many as Credentials chooses from
		k.source.refuse(t)
		k.mu.refusedDials++
		if t.equal(current.token) {
			current.token.revoked.Store(true)
			k.wakeRun()
		}
		k.mu.refused = append(slices.DeleteFunc(k.mu.refused, t.equal), t)
		k.mu.refused = k.mu.refused[max(len(k.mu.refused)-kept, 0):]
	}
	if err != nil {
		return
	}
	k.source.accept(t)
	k.mu.refusedDials = 0
	isOldest := current.token == nil || t.fetched.Before(current.token.fetched)
	if k.server != nil && isOldest && !d.Conn.Created().Before(current.began) {
		current.token = t
		k.wakeRun()
	}
}

func (k *Keeper) wakeRun() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// Run fetches tokens when they are due and renews the server's connections, until ctx is done.
func (k *Keeper) Run(ctx context.Context) {
	if _, err := k.source.refresh(ctx); err != nil {
		return
	}
	k.source.refreshers.Add(1)
	defer k.source.refreshers.Add(-1)
	for {
		r, err := k.source.refresh(ctx)
		if err != nil {
			return
		}
		next := r.next
		if r.token != nil {
			next = earlier(next, k.adopt(ctx, r))
		}
		var due <-chan time.Time
		if !next.IsZero() {
			due = time.After(time.Until(next))
		}
		select {
		case <-due:
		case <-k.wake:
		case <-r.superseded:
		case <-ctx.Done():
			return
		}
	}
}

// adopt changes the server's connections to the token of r. If it does not do so yet, it returns when
// to call it again, and otherwise the zero time.
func (k *Keeper) adopt(ctx context.Context, r *result) (again time.Time) {
	old := k.current().token
	t := r.token
	failed := k.failedChecks()
	if old == nil || old.equal(t) || k.forgetIfUnconnected() {
		k.setFailedChecks(failedChecks{})
		return time.Time{}
	}
	if until, ok := r.spares(old); ok && failed.since.IsZero() {
		return until
	}
	if time.Now().Before(failed.retryAt) {
		return failed.retryAt
	}
	if err := k.server.Check(ctx, t); err != nil {
		if failed.since.IsZero() && ctx.Err() == nil {
			k.source.logger.Log(slog.LevelWarn, "a new login was not accepted and is retried; connections keep the old one", "error", err)
		}
		if IsRefused(err) {
			k.source.refuse(t)
		}
		failed.since = cmp.Or(failed.since, time.Now())
		failed.retryAt = time.Now().Add(pause(failed.since))
		k.setFailedChecks(failed)
		return failed.retryAt
	}
	k.setFailedChecks(failedChecks{})
	k.source.accept(t)
	within := spread(time.Since(old.fetched))
	k.mu.Lock()
	k.beginTermLocked(t, within)
	k.mu.Unlock()
	k.server.Renew(within)
	return time.Time{}
}

// forgetIfUnconnected leaves the choice of a token to the next dial if the server has no
// connection, and reports whether it did.
func (k *Keeper) forgetIfUnconnected() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	unconnected := !k.server.Connected()
	if unconnected {
		k.beginTermLocked(nil, spread(0))
	}
	return unconnected
}

func (k *Keeper) beginTermLocked(t *Token, within time.Duration) {
	k.mu.term.end()
	ended, end := context.WithCancel(context.Background())
	k.mu.term, k.mu.refused = term{token: t, began: time.Now(), spread: within, ended: ended, end: end}, nil
}

// earlier returns the earlier of two times, of which the zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || b.IsZero() {
		return cmp.Or(a, b)
	}
	if b.Before(a) {
		return b
	}
	return a
}

// AfterChange calls f once, on its own goroutine, soon after the login has changed from the one in
// use at the given time. It is for connections that log in again instead of being replaced. Their
// login must have come from Credentials. f may still run after stop.
func (k *Keeper) AfterChange(loggedIn time.Time, f func()) (stop func() bool) {
	schedule := func() *time.Timer { return time.AfterFunc(rand.N(k.current().spread), f) }
	current := k.current()
	if !loggedIn.After(current.began) {
		return schedule().Stop
	}
	return context.AfterFunc(current.ended, func() { schedule() })
}

// BlockUntil returns the time by which a blocking command on conn should end, so that conn can be
// renewed. It returns the zero time if no renewal is expected.
func (k *Keeper) BlockUntil(conn *pool.Conn) time.Time {
	current := k.current()
	r := k.source.last.Load()
	now := time.Now()
	until, spared := r.spares(current.token)
	switch failedSince := k.failedChecks().since; {
	case !conn.Created().After(current.began):
		return earlier(conn.Expires(), current.began.Add(current.spread))
	case !failedSince.IsZero():
		return now.Add(pause(failedSince))
	case !spared && !r.token.equal(current.token): // the server has not accepted the new token yet
		return now.Add(pause(r.token.fetched))
	case r.due(): // a fetch is running
		return now.Add(pause(r.next))
	case spared:
		return earlier(r.next, until)
	}
	return r.next
}
