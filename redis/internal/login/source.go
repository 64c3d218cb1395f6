// Package login keeps a login that expires up to date. A [Source] calls the application's function
// for a whole client. A [Keeper] decides when the connections to one server change to the new
// login. The package sends no commands.
package login

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

const (
	minPause = 100 * time.Millisecond // minimum time between two fetches
	maxPause = 5 * time.Second
	// minLife is how long a new login is used if it arrives with a renewal time in the past.
	minLife = time.Second
	maxLife = 365 * 24 * time.Hour // keeps sums of times from overflowing
	// maxSpread limits each of the two random delays of a renewal: that of the fetch, which
	// separates the processes that share a token, and that of each connection.
	maxSpread = 2 * time.Second
)

// pause returns the backoff for a renewal that has been overdue since the given time.
func pause(overdueSince time.Time) time.Duration {
	return min(max(time.Since(overdueSince)/4, minPause), maxPause)
}

// spread returns the range of a random delay, for a login with the given lifetime.
func spread(life time.Duration) time.Duration { return min(max(life/20, 1), maxSpread) }

// Token is one username and password. A Source returns the same *Token for as long as both stay
// the same.
type Token struct {
	// Reveal returns the username and password. It is a function so that no fmt verb prints them.
	Reveal  func() (username, password string)
	fetched time.Time

	renewAt atomic.Pointer[time.Time] // result.next of the last fetch that returned the token
	revoked atomic.Bool               // a server that was using the token has refused it
}

// validUntil returns when t has to be replaced, where the zero time means never, and whether that
// time is still to come.
func (t *Token) validUntil() (_ time.Time, valid bool) {
	at := t.renewAt.Load()
	if at == nil || t.revoked.Load() {
		return time.Time{}, false
	}
	return *at, at.IsZero() || time.Now().Before(*at)
}

func newToken(username, password string, fetched time.Time) *Token {
	return &Token{Reveal: func() (string, string) { return username, password }, fetched: fetched}
}

func (t *Token) equal(other *Token) bool { return other.is(t.Reveal()) }

// is reports whether t is not nil and has this username and password.
func (t *Token) is(username, password string) bool {
	if t == nil {
		return false
	}
	u, p := t.Reveal()
	return u == username && p == password
}

// Fetch is the application's function. A zero renewAt means that the login does not expire.
type Fetch func(ctx context.Context) (username, password string, renewAt time.Time, err error)

// Source caches the result of a Fetch. It has no goroutine: a caller that finds a fetch due makes
// it, and the others wait. It is safe for concurrent use.
type Source struct {
	fetch   Fetch
	timeout time.Duration // limits each fetch
	logger  *pool.Logger

	fetching chan struct{} // a lock, held during a fetch; a channel, so that waiting can be canceled
	last     atomic.Pointer[result]
	refused  atomic.Pointer[Token] // a server has refused this token since the last fetch
	accepted atomic.Pointer[Token] // the token that a server accepted last
	// The Keepers that are running and past their first refresh. They fetch as soon as that is due.
	refreshers atomic.Int32
}

// result is the state of a Source after a fetch. It is immutable.
type result struct {
	token      *Token // the newest token; nil if no fetch has succeeded
	previous   *Token // the one before it
	err        error  // the error of this fetch
	early      bool   // a refusal caused this fetch before it was due
	ended      time.Time
	next       time.Time     // when to fetch again; zero means never
	overdue    time.Time     // since when fetches have brought no login that is in date; zero if this one did
	superseded chan struct{} // closed after the next fetch
}

// due reports whether the time of the next fetch has come.
func (r *result) due() bool { return !r.next.IsZero() && !time.Now().Before(r.next) }

// spares reports whether a server that uses t may keep it in place of the token of r, and until
// when. A source may return a new token at each call, so otherwise one server's refusals would renew
// the connections of all others again and again.
func (r *result) spares(t *Token) (until time.Time, ok bool) {
	if !r.early || t == nil || t.equal(r.token) {
		return time.Time{}, false
	}
	return t.validUntil()
}

// NewSource returns a Source that has not fetched yet.
func NewSource(fetch Fetch, timeout time.Duration, logger *pool.Logger) *Source {
	s := &Source{fetch: fetch, timeout: timeout, logger: logger, fetching: make(chan struct{}, 1)}
	s.last.Store(&result{next: time.Now(), superseded: make(chan struct{})})
	return s
}

// fallback returns the token to try if the newest one is refused, or nil. One server may
// refuse a token that another has accepted.
func (s *Source) fallback() *Token {
	last := s.last.Load()
	if accepted := s.accepted.Load(); accepted != nil && accepted != last.token {
		return accepted
	}
	return last.previous
}

func (s *Source) accept(t *Token) { s.accepted.Store(t) }

// refuse records that a server has refused t. If t is the newest token, that makes a fetch due.
func (s *Source) refuse(t *Token) {
	if t == s.last.Load().token {
		s.refused.Store(t)
	}
}

// lookUp returns the token with this username and password: one of the source, or also, which may
// be nil. A token that is no longer known counts as older than all others.
func (s *Source) lookUp(username, password string, also *Token) *Token {
	for _, t := range []*Token{s.last.Load().token, also, s.fallback()} {
		if t.is(username, password) {
			return t
		}
	}
	return newToken(username, password, time.Time{})
}

// usable reports whether a dial can use the token of r.
func (s *Source) usable(r *result) bool { return r.token != nil && s.refused.Load() != r.token }

// token returns the newest token for a dial. It fetches only if there is no usable one, or if a
// fetch is due and no Keeper has been refreshing: the token may then have expired long ago.
func (s *Source) token(ctx context.Context) (*Token, error) {
	unattended := s.refreshers.Load() == 0
	r, err := s.fetchIf(ctx, func(r *result) bool {
		stale := unattended && r.due()
		return stale || s.lacksToken(r)
	})
	if err != nil {
		return nil, err
	}
	if !s.usable(r) && r.err != nil {
		return nil, r.err
	}
	return r.token, nil
}

func (s *Source) lacksToken(r *result) bool { return !s.usable(r) && time.Since(r.ended) >= minPause }

// refresh fetches if that is due, and returns the latest result.
func (s *Source) refresh(ctx context.Context) (*result, error) {
	return s.fetchIf(ctx, func(r *result) bool {
		refused := r.err == nil && s.lacksToken(r) // after an error, the backoff applies
		return r.due() || refused
	})
}

// fetchIf returns the latest result, after a fetch if that is needed. Its only error is that of ctx.
func (s *Source) fetchIf(ctx context.Context, needed func(*result) bool) (*result, error) {
	last := s.last.Load()
	if !needed(last) {
		return last, nil
	}
	select {
	case s.fetching <- struct{}{}:
		defer func() { <-s.fetching }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if r := s.last.Load(); r != last {
		return r, nil
	}
	early := !last.due()
	a := s.call(ctx, last.token)
	if a.err != nil && ctx.Err() != nil {
		return nil, ctx.Err() // this caller gave up, which is no failure of the source
	}
	r := last.after(a)
	r.early = early
	switch {
	case r.err == nil:
		r.token.renewAt.Store(new(r.next))
		s.refused.Store(nil)
		if last.err != nil {
			s.logger.Log(slog.LevelInfo, "Options.Login works again")
		}
	case last.err == nil:
		s.logger.Log(slog.LevelWarn, "Options.Login failed and is retried; connections keep their login", "error", r.err)
	}
	s.last.Store(r)
	close(last.superseded)
	return r, nil
}

// answer holds the results of one call of a Fetch.
type answer struct {
	username, password string
	renewAt            time.Time
	err                error
}

// call runs the Fetch. It does not wait beyond the timeout, so that one hung call cannot stop all
// later renewals. An error shows neither the new password nor that of previous, which may be nil.
func (s *Source) call(ctx context.Context, previous *Token) answer {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	answers := make(chan answer, 1)
	go func() {
		var a answer
		failed := panics.Isolate("Login", func() (err error) {
			goroutine.Callback(func() { a.username, a.password, a.renewAt, err = s.fetch(ctx) })
			return err
		})
		if failed != nil {
			a.err = panics.Isolate("Error", func() error { // the error's text comes from user code too
				if previous != nil {
					_, password := previous.Reveal()
					failed = redact(failed, password)
				}
				return redact(failed, a.password)
			})
		}
		answers <- a
	}()
	select {
	case a := <-answers:
		return a
	case <-ctx.Done():
		return answer{err: fmt.Errorf("Options.Login did not return within %v: %w", s.timeout, pool.ErrDialTimeout)}
	}
}

var errEmpty = errors.New("Options.Login returned neither a username nor a password")

// after returns the result that follows last if the fetch answers a.
func (last *result) after(a answer) *result {
	now := time.Now()
	r := &result{token: last.token, previous: last.previous, ended: now, superseded: make(chan struct{})}
	isNew := !last.token.is(a.username, a.password)
	switch {
	case a.err != nil:
		r.err = a.err
	case a.username == "" && a.password == "":
		r.err = errEmpty
	case isNew:
		r.token, r.previous = newToken(a.username, a.password, now), last.token
	}
	switch life := min(a.renewAt.Sub(now), maxLife); {
	case r.err == nil && a.renewAt.IsZero():
	case r.err == nil && life > 0:
		r.next = now.Add(max(life, minPause)).Add(rand.N(spread(life)))
	case r.err == nil && isNew:
		r.overdue, r.next = now, now.Add(minLife)
	default:
		r.overdue = last.overdue
		if r.overdue.IsZero() {
			r.overdue = now
		}
		wait := pause(r.overdue)
		r.next = now.Add(wait + rand.N(wait/4))
	}
	return r
}

// redact masks password in the text of err.
func redact(err error, password string) error {
	if password == "" {
		return err
	}
	if text := failure.Redact(err.Error(), password); text != err.Error() {
		return failure.Reword(err, text)
	}
	return err
}
