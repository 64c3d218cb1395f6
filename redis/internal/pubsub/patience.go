package pubsub

import "time"

const (
	maxWait = 100 * time.Millisecond // for one message
	maxDebt = 250 * time.Millisecond // for all messages of a burst
	// repayRatio is how much time without waiting makes up for one unit of waiting.
	repayRatio = 4
)

// Patience limits how long the connections of a subscription wait for room in a full [Sink]. They
// wait through a burst, but in the long run for at most a fifth of the time, so that messages do
// not pile up on the server. The zero value is ready. The sink's lock guards it.
type Patience struct {
	debt    time.Duration // waiting time not yet made up for
	at      time.Time     // when debt was updated
	waiters int
	lagging bool // a wait has timed out, and the receiver has not caught up since
}

// Begin returns how long to wait for room. If that is positive, End must follow.
func (p *Patience) Begin() time.Duration {
	if p.lagging {
		return 0
	}
	p.update()
	if p.debt >= maxDebt {
		return 0
	}
	p.waiters++
	return min(maxWait, maxDebt-p.debt)
}

// End records the end of a wait.
func (p *Patience) End(timedOut bool) {
	p.update()
	p.waiters--
	p.lagging = p.lagging || timedOut || p.debt >= maxDebt
}

// CaughtUp records that the receiver has found the sink empty.
func (p *Patience) CaughtUp() { p.lagging = false }

func (p *Patience) update() {
	now := time.Now()
	if elapsed := now.Sub(p.at); p.waiters > 0 {
		p.debt = min(p.debt+elapsed, maxDebt)
	} else {
		p.debt = max(p.debt-elapsed/repayRatio, 0)
	}
	p.at = now
}
