package pubsub

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/fdengine/fullduplex/panics"
)

// A subscription outlives MaxAge, because replacing its connection would lose or repeat messages.
// It logs in again instead, which only RESP3 allows while subscribed.

const (
	loginRetry   = time.Second            // after a failed renewal
	minLoginGap  = 100 * time.Millisecond // between renewals, however short MaxAge is
	loginTimeout = 5 * time.Second        // for Credentials, without a DialTimeout
)

// renewLogin queues an AUTH with new credentials if one is due. It returns when the next one is, or
// the zero time if none is planned.
func (s *subscriber) renewLogin() time.Time {
	o := &s.host.Dial.Pool
	s.mu.Lock()
	busy := s.mu.sent > 0 // a slow Credentials must not make those replies late
	s.mu.Unlock()
	if busy || !s.resp3 || o.Credentials == nil {
		return time.Time{}
	}
	if s.loginDue.IsZero() || time.Now().Before(s.loginDue) {
		return s.loginDue
	}
	ctx, cancel := context.WithTimeout(s.ctx, cmp.Or(max(o.DialTimeout, 0), loginTimeout))
	defer cancel()
	var username, password string
	err := panics.Isolate("Credentials", func() (err error) { username, password, err = o.Credentials(ctx); return err })
	s.loginDue = time.Now().Add(max(o.MaxAge, minLoginGap))
	switch {
	case err != nil:
		s.retryLogin(err.Error())
	case username != "" || password != "":
		s.mu.Lock()
		defer s.mu.Unlock()
		s.requestLocked("auth", topic{}).login = []any{cmp.Or(username, "default"), password}
	}
	return s.loginDue
}

// retryLogin logs a failed renewal and schedules another. reason must not contain a password.
func (s *subscriber) retryLogin(reason string) {
	if at := time.Now().Add(loginRetry); at.Before(s.loginDue) {
		s.loginDue = at
	}
	s.host.Dial.Pool.Logger.Log(slog.LevelWarn, "a subscription could not renew its login", "reason", reason)
}
