package beanstalkd

import (
	"errors"
	"log/slog"
	"time"
)

const (
	// servedAfter is how long a connection must outlive a request to show that the server was keeping
	// it waiting. A later cut, such as a load balancer's, is no sign of an outage.
	servedAfter = 250 * time.Millisecond
	// minUnanswered is the number of consecutive unanswered requests that make an outage.
	minUnanswered = 3
)

// unanswered tracks an outage in which dials succeed, but each request loses its connection.
type unanswered struct {
	count int
	since time.Time // the first of these failures in the current call
}

// noteUnanswered records a request on s that failed with err, and logs an outage once. It reports
// whether the call has spent MaxOutage in that outage. The caller must hold c.cmdLock.
func (c *Consumer) noteUnanswered(s *session, err error, firstOfCall bool) (expired bool) {
	u, now := &c.unanswered, time.Now()
	if now.Sub(s.askedAt) >= servedAfter && !errors.Is(err, errLate) {
		*u = unanswered{}
		return false
	}
	if u.count == 0 || firstOfCall {
		u.since = now
	}
	u.count++
	if u.count == minUnanswered {
		c.log.Log(slog.LevelWarn, "no answer from the server", "server", s.conn.Addr(), "reason", err)
	}
	return u.count >= minUnanswered && c.outage > 0 && now.Sub(u.since) >= c.outage
}
