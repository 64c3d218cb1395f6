package pubsub

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/dial"
	"github.com/fdengine/fullduplex/redis/internal/failure"
	"github.com/fdengine/fullduplex/redis/internal/login"
)

// A subscription's connection is kept beyond MaxAge or a change of login, because replacing it
// would lose or repeat messages. It logs in again instead, which only RESP3 allows while
// subscribed.

const (
	minLoginGap  = 100 * time.Millisecond // minimum time between renewals, even if MaxAge is shorter
	loginTimeout = 5 * time.Second        // timeout for Credentials if DialTimeout is not set
)

// loginState schedules the renewals of one connection.
type loginState struct {
	due time.Time // when the credentials are renewed; zero: never

	// The remaining fields are for a login that expires; keeper is nil otherwise.
	keeper  *login.Keeper
	conn    *pool.Conn
	changed *atomic.Bool // set by another goroutine, which then interrupts the Read
	stop    func() bool
}

// watchLogin prepares the renewals of a new connection to master, which is not subscribed yet.
func (s *subscriber) watchLogin(master *Host, conn *pool.Conn, stream *dial.Conn) error {
	s.login = loginState{keeper: master.Dial.Login, conn: conn}
	if s.login.keeper == nil {
		s.login.due = conn.Expires()
		return nil
	}
	if master.Dial.Handshake.Protocol == 2 && !master.Dial.Handshake.Peer.Bare() {
		// The connection is never reused, and its replies are not exposed, so it can use RESP3.
		if err := conn.SetDeadline(dial.Deadline(time.Now(), master.Dial.ReadTimeout)); err != nil {
			return err
		}
		hello := dial.Step{Name: "HELLO", Args: []any{3}, Optional: true}
		if err := errors.Join(stream.Exchange([]dial.Step{hello}), conn.SetDeadline(time.Time{})); err != nil {
			return err
		}
	}
	s.login.watch(conn.Created())
	return nil
}

// watch waits for the next change of the login that was in use at the given time.
func (l *loginState) watch(loggedIn time.Time) {
	l.close()
	changed, conn := new(atomic.Bool), l.conn
	l.changed, l.stop = changed, l.keeper.AfterChange(loggedIn, func() {
		changed.Store(true)
		_ = conn.SetReadDeadline(time.Unix(1, 0))
	})
}

// takeChange makes a renewal due if the login has changed, and reports whether it did.
func (l *loginState) takeChange() bool {
	changed := l.changed != nil && l.changed.Swap(false)
	if changed {
		l.due = time.Now()
	}
	return changed
}

func (l *loginState) close() {
	if l.stop != nil {
		l.stop()
	}
}

// renewLogin queues an AUTH with new credentials if a renewal is due. It returns the time of the
// next renewal, or the zero time if none is scheduled.
func (s *subscriber) renewLogin() time.Time {
	o := &s.host.Dial.Pool
	busy := s.awaited > 0 // postpone the renewal: a slow Credentials call would delay the pending replies
	if busy || !s.resp3 || o.Credentials == nil {
		return time.Time{}
	}
	if s.login.due.IsZero() || time.Now().Before(s.login.due) {
		return s.login.due
	}
	ctx, cancel := context.WithTimeout(s.ctx, cmp.Or(max(o.DialTimeout, 0), loginTimeout))
	defer cancel()
	var username, password string
	var err error
	if l := &s.login; l.keeper != nil {
		l.watch(time.Now())
		username, password, err = l.keeper.Credentials(ctx)
		l.due = time.Time{}
	} else {
		err = panics.Isolate("Credentials", func() (err error) { username, password, err = o.Credentials(ctx); return err })
		l.due = time.Now().Add(max(o.MaxAge, minLoginGap))
	}
	switch {
	case err != nil:
		s.retryLogin(err.Error())
	case username != "" || password != "":
		s.mu.Lock()
		defer s.mu.Unlock()
		s.requestLocked("auth", topic{}).login = []any{cmp.Or(username, "default"), password}
	}
	return s.login.due
}

// answerLoginLocked handles a reply to the oldest request r, which is an AUTH and a PING. Redis 8.8
// does not reply to a refused AUTH while other output is pending, so the PING may be answered first.
// After a refusal, the old login stays in effect.
func (s *subscriber) answerLoginLocked(r *request, frame []byte, refused *failure.Reply) {
	if !r.awaitsPing && !answersPing(frame, refused) {
		r.awaitsPing = true
		if refused != nil {
			s.retryLogin(refused.Code)
		}
		return
	}
	if !r.awaitsPing {
		s.retryLogin("no reply")
	}
	s.popLocked()
	s.caughtUp = r.sentAt
}

// answersPing reports whether a reply is that of PING, not AUTH.
func answersPing(frame []byte, refused *failure.Reply) bool {
	if refused == nil {
		return string(frame) != "+OK\r\n"
	}
	return failure.RefusesPing(refused)
}

// retryLogin logs a failed renewal and schedules another. reason must not contain a password.
func (s *subscriber) retryLogin(reason string) {
	if at := time.Now().Add(login.RetryPause); s.login.due.IsZero() || at.Before(s.login.due) {
		s.login.due = at
	}
	s.host.Dial.Pool.Logger.Log(slog.LevelWarn, "a subscription could not renew its login", "reason", reason)
}
