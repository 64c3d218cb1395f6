package vconn

import (
	"bytes"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/fdengine"
)

// Usage is a snapshot of all connections of a [Dialer]. The uint64 fields are counters that never
// decrease; the others are gauges.
type Usage struct {
	Blocked, Subscribed int // virtual connections in these states

	Commands     uint64 // commands received from clients
	ErrorReplies uint64 // error replies sent to clients, from the server or generated locally
	// Unavailable and Uncertain count the commands on shared connections that failed because of an
	// outage: those that did not run, and those that may have run.
	Unavailable, Uncertain uint64
	// Dropped counts the commands that were given up in an outage or failover because their client had
	// left. Those already sent may have run.
	Dropped uint64
	// Virtual connections that were closed for IdleTimeout, for MaxUnread, for a protocol error, and
	// because an outage lost their command or their state.
	ClosedIdle, ClosedUnread, ClosedInvalid, ClosedOutage uint64

	// Real connections: shared ones, dedicated ones in use, and dedicated ones kept for reuse.
	Shared, Dedicated, Spare int
	DialFailures             uint64
	Disconnects              uint64 // shared connections that failed
	Retries                  uint64 // resends after a disconnect or a refusal; a pipeline counts once
	// Outage is the longest current outage that has commands waiting. OldestAge is the longest time
	// that any shared connection has been waiting for its next reply.
	Outage, OldestAge time.Duration
}

// counters holds the Usage counters that virtual connections and dials increment.
type counters struct {
	commands, errorReplies, unavailable, uncertain atomic.Uint64
	idle, unread, invalid, outage, dialFailures    atomic.Uint64
	dropped                                        atomic.Uint64
	resent                                         atomic.Uint64 // steps whose scripts got a second attempt
}

// countErrors counts the top-level error replies in replies. It ignores errors nested in an array.
func (c *counters) countErrors(replies []byte) {
	if !isError(replies) && !bytes.Contains(replies, []byte("\n-")) {
		return
	}
	for reply := nextReply(&replies); reply != nil; reply = nextReply(&replies) {
		if isError(reply) {
			c.errorReplies.Add(1)
		}
	}
}

func (c *counters) countFailed(fate fdengine.Fate, commands int) {
	if fate == fdengine.NotSent {
		c.unavailable.Add(uint64(commands))
	} else {
		c.uncertain.Add(uint64(commands))
	}
}

// Usage returns a snapshot. Its cost grows with the number of virtual connections.
func (d *Dialer) Usage() Usage {
	d.retiring.Lock()
	defer d.retiring.Unlock()
	d.mu.Lock()
	conns, backends := slices.Collect(maps.Values(d.mu.conns)), slices.Collect(maps.Keys(d.mu.running))
	d.mu.Unlock()
	u, c := d.retiring.counted, &d.counters
	u.Commands = c.commands.Load()
	u.ErrorReplies = c.errorReplies.Load()
	u.DialFailures = c.dialFailures.Load()
	u.Unavailable, u.Uncertain = c.unavailable.Load(), c.uncertain.Load()
	u.Dropped = c.dropped.Load()
	u.ClosedIdle = c.idle.Load()
	u.ClosedUnread = c.unread.Load()
	u.ClosedInvalid = c.invalid.Load()
	u.ClosedOutage = c.outage.Load()
	u.Retries += c.resent.Load()
	for _, conn := range conns {
		conn.mu.Lock()
		if conn.mu.identity.blocked {
			u.Blocked++
		}
		if conn.mu.identity.subscribed() {
			u.Subscribed++
		}
		conn.mu.Unlock()
	}
	for _, b := range backends {
		client := b.opened()
		if client == nil {
			if b.retrying() {
				u.Outage = max(u.Outage, time.Since(b.created))
			}
			continue
		}
		s := client.Stats()
		if !b.counted {
			u.addCounters(s.Engine)
		}
		u.Dedicated, u.Spare = u.Dedicated+s.Lent.Leased, u.Spare+s.Lent.Idle
		u.OldestAge = max(u.OldestAge, s.Engine.OldestAge)
		for _, master := range client.Masters() {
			s := master.Engine().Stats()
			if s.State == running {
				u.Shared++
			}
			// Count an outage only if commands are waiting. An idle engine does not dial, so it
			// cannot know that its outage is over.
			if s.QueueCommands+s.InFlightCommands > 0 {
				u.Outage = max(u.Outage, s.Outage)
			}
		}
	}
	return u
}

func (u *Usage) addCounters(s fdengine.Stats) {
	u.Disconnects += s.Cuts
	u.Retries += s.Replays + s.Refusals
}

// finishCounting adds the counters of b to the dialer's totals. Call it before closing b's client,
// whose engine counts that as a cut.
func (b *backend) finishCounting() {
	d := b.dialer
	d.retiring.Lock()
	defer d.retiring.Unlock()
	d.retiring.counted.addCounters(b.client.Stats().Engine)
	b.counted = true
}

// retire unregisters b, whose Redis client has closed.
func (b *backend) retire() {
	d := b.dialer
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.mu.running, b)
}
