package login

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/pool"
)

// Of returns the Keeper of client, a *redis.Client of one server, or nil if it has none. Package
// redis sets this variable, which keeps the query out of the exported API.
var Of func(client any) *Keeper

// Server is the connections to one server.
type Server interface {
	// Check returns an error if there are connections to lose, and the server does not accept t.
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

	refused atomic.Pointer[Token] // the token that the server refused last
	// The lock orders each dial and the start of a term, so that a connection with an old token is
	// always older than term.began.
	mu struct {
		sync.Mutex
		current *term // nil before the first token
	}
}

// term is the period in which a Keeper uses one token. It is immutable.
type term struct {
	token  *Token
	began  time.Time     // older connections have another login; zero for the first term
	spread time.Duration // the time over which they are renewed
	ended  context.Context
	end    context.CancelFunc
}

func newTerm(t *Token, began time.Time, spread time.Duration) *term {
	ended, end := context.WithCancel(context.Background())
	return &term{token: t, began: began, spread: spread, ended: ended, end: end}
}

// NewKeeper returns a Keeper for server, whose owner must call Run. If server is nil, the Keeper
// is for temporary connections: it always supplies the newest token, and needs no Run.
func NewKeeper(source *Source, server Server) *Keeper { return &Keeper{source: source, server: server} }

// Credentials implements pool.Options.Credentials. It waits for the source only if there is no
// token yet, or if the server has refused it.
func (k *Keeper) Credentials(ctx context.Context) (username, password string, err error) {
	var t *Token
	if current := k.current(); current != nil && current.token != k.refused.Load() {
		t = current.token
	} else if t, err = k.source.token(ctx); err != nil {
		return "", "", err
	}
	k.begin(t)
	username, password = t.Reveal()
	return username, password, nil
}

func (k *Keeper) current() *term {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.current
}

// begin starts the first term, unless there is one.
func (k *Keeper) begin(t *Token) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.server != nil && k.mu.current == nil {
		k.mu.current = newTerm(t, time.Time{}, 0)
	}
}

// Refused records that the server has refused a login, so that the next dial tries another.
func (k *Keeper) Refused(username, password string) {
	if newest := k.source.last.Load().token; newest.is(username, password) {
		k.source.refused.Store(newest)
		k.refused.Store(newest)
	} else if current := k.current(); current != nil && current.token.is(username, password) {
		k.refused.Store(current.token)
	}
}

// Run fetches tokens when they are due and renews the server's connections, until ctx is done.
func (k *Keeper) Run(ctx context.Context) {
	var failed failedCheck
	for {
		r, err := k.source.refresh(ctx)
		if err != nil {
			return
		}
		wake := r.next
		if r.token != nil && !k.adopt(ctx, r.token, &failed) {
			wake = earlier(wake, failed.retryAt)
		}
		var due <-chan time.Time
		if !wake.IsZero() {
			due = time.After(time.Until(wake))
		}
		select {
		case <-due:
		case <-r.superseded:
		case <-ctx.Done():
			return
		}
	}
}

// failedCheck is a token that the server has not accepted yet.
type failedCheck struct {
	token   *Token
	retryAt time.Time
}

// adopt makes t the server's login if the server accepts it, and reports whether it is the login.
func (k *Keeper) adopt(ctx context.Context, t *Token, failed *failedCheck) bool {
	k.begin(t)
	old := k.current()
	if old.token == t {
		return true
	}
	if failed.token == t && time.Now().Before(failed.retryAt) {
		return false
	}
	if err := k.server.Check(ctx, t); err != nil {
		if failed.token == nil && ctx.Err() == nil {
			k.source.logger.Log(slog.LevelWarn, "a new login was not accepted and is retried; connections keep the old one", "error", err)
		}
		if pool.IsPermanent(err) {
			k.source.refused.Store(t)
		}
		*failed = failedCheck{t, time.Now().Add(pause(t.fetched))}
		return false
	}
	*failed = failedCheck{}
	within := spread(time.Since(old.token.fetched))
	k.mu.Lock()
	k.mu.current = newTerm(t, time.Now(), within)
	k.mu.Unlock()
	k.server.Renew(within)
	old.end()
	return true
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
	current, r, now := k.current(), k.source.last.Load(), time.Now()
	switch {
	case !conn.Created().After(current.began):
		return earlier(conn.Expires(), current.began.Add(current.spread))
	case r.token != current.token: // the server has not accepted the new token yet
		return now.Add(pause(r.token.fetched))
	case !r.next.IsZero() && !r.next.After(now): // a fetch is running
		return now.Add(pause(r.next))
	}
	return r.next
}
