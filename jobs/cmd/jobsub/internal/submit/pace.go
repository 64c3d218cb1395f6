package submit

import (
	"context"
	"time"
)

// maxBurst is the longest delay that a pacer catches up on by sending faster. After a longer stall
// it resumes at the normal rate, so as not to flood a server that has just recovered.
const maxBurst = 100 * time.Millisecond

// maxGap caps the time between two jobs, which would overflow for a tiny rate.
const maxGap = 100 * 365 * 24 * time.Hour

// pacer limits the rate of jobs by spacing them evenly. The zero value does not wait. It is not
// safe for concurrent use.
type pacer struct {
	gap time.Duration
	due time.Time // when the next job may be sent
}

func newPacer(perSecond float64) *pacer {
	if perSecond <= 0 {
		return &pacer{}
	}
	return &pacer{gap: time.Duration(min(float64(time.Second)/perSecond, float64(maxGap)))}
}

// early reports whether wait would sleep now.
func (p *pacer) early() bool { return p.gap > 0 && time.Until(p.due) >= time.Millisecond }

// wait blocks until the next job may be sent, or returns ctx's error. It never sleeps for less than
// a millisecond, so a high rate is sent in small bursts and needs no timer per job.
func (p *pacer) wait(ctx context.Context) error {
	if p.gap == 0 {
		return nil
	}
	now := time.Now()
	if early := now.Add(-maxBurst); p.due.Before(early) {
		p.due = now // restart the schedule on the first call or after a stall
	}
	if ahead := p.due.Sub(now); ahead >= time.Millisecond {
		t := time.NewTimer(ahead)
		defer t.Stop()
		select {
		case <-t.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	p.due = p.due.Add(p.gap)
	return nil
}
