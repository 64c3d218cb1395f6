package transport

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// MaxDelay is how far a follower may be behind its leader and still count as caught up.
const MaxDelay = 5 * time.Second

const commitSampleInterval = 50 * time.Millisecond

// commits samples the commit indexes that leaders announced within MaxDelay, oldest first.
type commits struct {
	sync.Mutex
	samples []commitSample
}

type commitSample struct {
	index uint64
	sent  time.Time
}

func (c *commits) expireLocked() {
	c.samples = slices.DeleteFunc(c.samples, func(s commitSample) bool { return time.Since(s.sent) > MaxDelay })
}

func (t *Transport) noteCommit(q *raft.AppendEntriesRequest) {
	if r := t.o.Raft(); r == nil || q.Term < r.CurrentTerm() || q.LeaderCommitIndex == 0 {
		return
	}
	sent, size := time.Now(), 0
	for _, l := range q.Entries {
		size += len(l.Data)
	}
	if size > smallRequest { // on a thin link, the index is already old
		sent = *t.streams.arrivals.began.Load()
	}
	c := &t.commits
	c.Lock()
	defer c.Unlock()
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
