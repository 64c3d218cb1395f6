package memnet

import "time"

// sendLocked delivers c at once if neither Lane.Delay nor Lane.Drip is in effect and no chunks are
// in transit. Otherwise it queues c after those chunks.
func (l *lane) sendLocked(c chunk) {
	if f := &l.faults; f.delay == 0 && f.drip == 0 && len(l.inTransit) == 0 {
		l.arriveLocked(c)
		return
	}
	c.due = time.Now().Add(l.faults.delay)
	l.inTransit = append(l.inTransit, c)
	l.advanceLocked()
}

func (l *lane) arriveLocked(c chunk) {
	if c.end {
		l.endArrived = true
		l.p.mu.lanes[0].wakeLocked() // this EOF can fail a blocked Write on the opposite lane
		l.p.mu.lanes[1].wakeLocked()
		return
	}
	l.arrived += c.n
	l.readable.Broadcast()
}

// advanceLocked delivers all chunks that are due and sets the timer for the next one. If Lane.Drip
// has limited the rate, it delivers one byte per interval.
func (l *lane) advanceLocked() {
	now := time.Now()
	for len(l.inTransit) > 0 {
		c := &l.inTransit[0]
		due := c.due
		if drip := l.faults.drip; drip > 0 && !c.end {
			if next := l.lastDrip.Add(drip); next.After(due) {
				due = next
			}
		}
		if due.After(now) {
			l.armLocked(due.Sub(now))
			return
		}
		if l.faults.drip > 0 && !c.end && c.n > 1 {
			c.n--
			l.lastDrip = now
			l.arriveLocked(chunk{n: 1})
			continue
		}
		if !c.end {
			l.lastDrip = now
		}
		done := *c
		l.inTransit = l.inTransit[1:]
		l.arriveLocked(done)
	}
	l.inTransit = nil
	l.disarmLocked()
}

func (l *lane) armLocked(after time.Duration) {
	l.disarmLocked()
	gen := l.timerGen
	l.timer = time.AfterFunc(after, func() {
		l.p.mu.Lock()
		defer l.p.mu.Unlock()
		if gen == l.timerGen {
			l.advanceLocked()
		}
	})
}

func (l *lane) disarmLocked() {
	l.timerGen++
	if l.timer != nil {
		l.timer.Stop()
		l.timer = nil
	}
}

// deadline is the read or write deadline of one end of a pipe.
type deadline struct {
	timer   *time.Timer
	gen     int
	expired bool
}

// setLocked replaces the deadline with t, and invalidates the previous timer. When t passes, wake
// is called with p.mu held.
func (d *deadline) setLocked(p *pair, t time.Time, wake func()) {
	d.gen++
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
	d.expired = false
	if t.IsZero() {
		return
	}
	after := time.Until(t)
	if after <= 0 {
		d.expired = true
		wake()
		return
	}
	gen := d.gen
	d.timer = time.AfterFunc(after, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if gen == d.gen {
			d.expired = true
			wake()
		}
	})
}
