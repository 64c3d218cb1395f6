package transport

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

var errLaterTerm = errors.New("the member is in a later term")

// Progress is the replication status of one follower in the leader's current term.
type Progress struct {
	Match   uint64    // the follower has the log up to this index
	Contact time.Time // send time of the latest request that the follower answered
	Current time.Time // the follower has every entry that the leader had at this time
	Err     error     // error of the latest request

	// The goal field was the leader's last index at goalTime. When Match reaches that index,
	// Current advances to goalTime.
	goal     uint64
	goalTime time.Time

	// State of replication requests, of which at most one is in flight.
	waiting  time.Time // start of the first request since the last success; zero if there is none
	inFlight bool
	worked   time.Time // when the follower last reported progress on the request in flight

	work uint64 // latest value of the progress counter in the follower's heartbeat replies
}

// Stalled reports whether replication has waited for longer than limit without any progress.
// Answering heartbeats does not count as progress.
func (p Progress) Stalled(limit time.Duration) bool {
	return !p.waiting.IsZero() && time.Since(p.waiting) > limit && time.Since(p.worked) > limit
}

func (p *Progress) begin() {
	p.inFlight = true
	if p.waiting.IsZero() {
		p.waiting = time.Now()
	}
}

// end records that the request in flight has finished. Progress reported during a failed request no
// longer counts.
func (p *Progress) end(succeeded bool) {
	p.inFlight, p.worked = false, (time.Time{})
	if succeeded {
		p.waiting = time.Time{}
	}
}

// report records the work counter in the reply to a heartbeat; see [Transport.heartbeat].
func (p *Progress) report(a *raft.AppendEntriesResponse) {
	if !a.NoRetryBackoff { // Raft's main loop has answered, without the counter
		return
	}
	if p.inFlight && a.LastLog != p.work {
		p.worked = time.Now()
	}
	p.work = a.LastLog
}

// answered records the follower's reply to a request sent at the given time. The match argument is
// the index that the reply acknowledges, and the last argument is the leader's last index.
func (p *Progress) answered(sent time.Time, match, last uint64) {
	p.Err = nil
	if sent.After(p.Contact) {
		p.Contact = sent
	}
	p.Match = max(p.Match, match)
	if p.Match >= p.goal {
		p.Current = p.goalTime
		p.goal = last
		p.goalTime = time.Now()
	}
}

// Progress returns a follower's progress in the given term, or the zero value if no request has
// been sent to it in that term.
func (t *Transport) Progress(id raft.ServerID, term uint64) Progress {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.term != term {
		return Progress{}
	}
	return t.mu.followers[id]
}

func (t *Transport) latestProgress(id raft.ServerID) Progress {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.followers[id]
}

// update calls change on the follower's Progress with the lock held. It does nothing if Raft has
// not started, or if a later term has begun.
func (t *Transport) update(id raft.ServerID, term uint64, change func(*Progress)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.o.Raft() == nil || term < t.mu.term {
		return
	}
	if term > t.mu.term {
		t.mu.term, t.mu.followers = term, map[raft.ServerID]Progress{}
	}
	p := t.mu.followers[id]
	change(&p)
	t.mu.followers[id] = p
	if t.mu.changed != nil {
		close(t.mu.changed)
		t.mu.changed = nil
	}
}

const pollInterval = 20 * time.Millisecond

// members returns the cluster's members, or nil unless this node is the leader in that term.
func (t *Transport) members(term uint64) []raft.Server {
	r := t.o.Raft()
	if r == nil || r.State() != raft.Leader || r.CurrentTerm() != term || t.Resigned(term) || t.streams.ctx.Err() != nil {
		return nil
	}
	return r.GetConfiguration().Configuration().Servers
}

// awaitContact delays a replication error until the follower answers a heartbeat. Otherwise Raft's
// backoff grows to 10 s, during which a restarted follower cannot help to commit.
func (t *Transport) awaitContact(id raft.ServerID, term uint64) {
	failed := time.Now()
	for slices.ContainsFunc(t.members(term), func(s raft.Server) bool { return s.ID == id }) {
		// A leader learns of a later term only from replication, not from heartbeats.
		if p := t.Progress(id, term); p.Contact.After(failed) || errors.Is(p.Err, errLaterTerm) {
			return
		}
		time.Sleep(pollInterval)
	}
}

// AwaitQuorum waits until a quorum of voters has answered requests sent after since, which proves
// that self was still the leader then. It returns false when the term is over. Raft's VerifyLeader
// is not enough: it also counts non-voters, and heartbeats sent earlier.
func (t *Transport) AwaitQuorum(self raft.ServerID, term uint64, since time.Time) bool {
	for {
		changed, members := t.changes(), t.members(term)
		voters, votes := 0, 0
		for _, s := range members {
			if s.Suffrage != raft.Voter {
				continue
			}
			voters++
			if s.ID == self || t.Progress(s.ID, term).Contact.After(since) {
				votes++
			}
		}
		if members == nil || votes > voters/2 {
			return members != nil
		}
		select {
		case <-changed:
		case <-time.After(pollInterval):
		}
	}
}

func (t *Transport) changes() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.changed == nil {
		t.mu.changed = make(chan struct{})
	}
	return t.mu.changed
}
