package pubsub

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// A subscription's connection is kept beyond MaxAge, because replacing it would lose or repeat
// messages. It logs in again instead, which only RESP3 allows while subscribed.

const (
	loginRetry   = time.Second            // delay after a failed login renewal
	minLoginGap  = 100 * time.Millisecond // minimum time between renewals, even if MaxAge is shorter
	loginTimeout = 5 * time.Second        // timeout for Credentials if DialTimeout is not set
)

// renewLogin queues an AUTH with new credentials if a renewal is due. It returns the time of the
// next renewal, or the zero time if none is scheduled.
func (s *subscriber) renewLogin() time.Time {
	o := &s.host.Dial.Pool
	s.mu.Lock()
	busy := s.mu.sent > 0 // postpone the renewal: a slow Credentials call would delay the pending replies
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

// outlasts reports whether to reconnect despite the permanent error err. An established
// subscription retries a refused login for MaxOutage, because its user may be being recreated.
// Meanwhile it retries refused topics too, since that user may get its rights in a later step.
func (s *subscriber) outlasts(err error) bool {
	if s.refusals == 0 {
		if !s.established || !errors.As(err, new(*pool.DialError)) || s.host.Dial.Handshake.Types.ReplyOf(err) == nil {
			return false
		}
		s.refusedSince = time.Now()
	}
	s.refusals++
	return time.Since(s.refusedSince) < s.host.Dial.MaxOutage
}
