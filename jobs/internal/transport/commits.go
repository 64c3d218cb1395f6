package transport

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// MaxDelay is how far a follower may be behind its leader and still count as caught up.
const MaxDelay = 5 * time.Second

const (
	commitSampleInterval = 50 * time.Millisecond

	// A leader sends appends every few milliseconds. After a gap longer than appendGap, old appends
	// that the leader has already given up on may arrive in a burst. Appends that arrive within
	// settlingTime of the gap are therefore dated to its start.
	appendGap    = time.Second
	settlingTime = 250 * time.Millisecond
)

// commits samples the commit indexes that leaders announced within MaxDelay, oldest first.
type commits struct {
	sync.Mutex
	samples          []commitSample
	arrived          time.Time // when the latest append arrived
	gapStart, gapEnd time.Time // bounds of the latest gap longer than appendGap
}

type commitSample struct {
	index uint64
	sent  time.Time // earliest time at which the leader can have sent it
}

func (c *commits) expireLocked() {
	c.samples = slices.DeleteFunc(c.samples, func(s commitSample) bool { return time.Since(s.sent) > MaxDelay })
}

// noteCommit samples the commit index in an append. It dates the sample by the arrival of the
// previous append, since a leader has only one in flight at a time. The append's own arrival time
// would be too late: it may have been delayed on a slow link or in a socket buffer.
func (t *Transport) noteCommit(q *raft.AppendEntriesRequest) {
	if r := t.o.Raft(); r == nil || q.Term < r.CurrentTerm() || q.LeaderCommitIndex == 0 {
		return
	}
	c := &t.commits
	c.Lock()
	defer c.Unlock()
	sent, now := c.arrived, time.Now()
	c.arrived = now
	if sent.IsZero() {
		return
	}
	if now.Sub(sent) > appendGap {
		c.gapStart, c.gapEnd = sent, now
	}
	if now.Sub(c.gapEnd) < settlingTime {
		sent = c.gapStart
	}
	if n := len(c.samples); n == 0 || sent.Sub(c.samples[n-1].sent) >= commitSampleInterval {
		c.expireLocked()
		c.samples = append(c.samples, commitSample{q.LeaderCommitIndex, sent})
	}
}

// RecentCommit returns the oldest commit index that a leader announced within [MaxDelay]. It is 0 if
// there is none, as while only heartbeats or a snapshot arrive.
func (t *Transport) RecentCommit() uint64 {
	c := &t.commits
	c.Lock()
	defer c.Unlock()
	c.expireLocked()
	if len(c.samples) == 0 {
		return 0
	}
	return c.samples[0].index
}
