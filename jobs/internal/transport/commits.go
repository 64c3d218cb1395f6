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

	// A leader sends appends every few milliseconds. After a longer gap, those that it has given up
	// on meanwhile may arrive together.
	appendGap    = time.Second
	settlingTime = 250 * time.Millisecond
)

// commits samples the commit indexes that leaders announced within MaxDelay, oldest first.
type commits struct {
	sync.Mutex
	samples          []commitSample
	arrived          time.Time // the latest append
	gapStart, gapEnd time.Time // of the latest gap
}

type commitSample struct {
	index uint64
	sent  time.Time // at the earliest
}

func (c *commits) expireLocked() {
	c.samples = slices.DeleteFunc(c.samples, func(s commitSample) bool { return time.Since(s.sent) > MaxDelay })
}

// noteCommit dates an append by the arrival of the previous one, since a leader has one in flight at
// a time. Its own arrival proves nothing: it may have waited on a thin link or in a socket.
func (t *Transport) noteCommit(q *raft.AppendEntriesRequest) {
	if r := t.o.Raft(); r == nil || q.Term < r.CurrentTerm() || q.LeaderCommitIndex == 0 {
		return
	}
	c := &t.commits
	c.Lock()
	defer c.Unlock()
	sent, now := c.arrived, time.Now()
	if c.arrived = now; sent.IsZero() {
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
	if c.expireLocked(); len(c.samples) == 0 {
		return 0
	}
	return c.samples[0].index
}
