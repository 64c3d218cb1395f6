package transport

import (
	"errors"
	"time"
)

var errResigned = errors.New("this node has given up its leadership")

// resignation records the latest term that this node gave up, and the time until which it does not
// request votes.
type resignation struct {
	term  uint64
	until time.Time
}

// Resign ends this node's leadership in that term without Raft's main loop, which may be blocked on
// the disk. All further requests in the term fail, including heartbeats, and the connections to the
// followers are closed. The node then requests no votes for the time given by abstain, because it
// has the longest log and could win again.
func (t *Transport) Resign(term uint64, abstain time.Duration) {
	t.resigned.Store(&resignation{term, time.Now().Add(abstain)})
	t.streams.closeDialed()
}

// Resigned reports whether this node has given up that term.
func (t *Transport) Resigned(term uint64) bool { return term != 0 && term == t.resigned.Load().term }

func (t *Transport) abstains() bool { return time.Now().Before(t.resigned.Load().until) }
