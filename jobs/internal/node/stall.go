package node

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/internal/ctxtime"
)

// Stall is the status of one condition that can keep a node from making progress.
type Stall struct {
	Cause     string // "disk" or "replication"
	Active    bool
	StepDowns uint64 // times that the node has stepped down for this cause since it started
}

type stallCause int

const (
	diskStalled stallCause = iota
	replicationStalled
)

var stallCauses = [...]string{diskStalled: "disk", replicationStalled: "replication"}

type stallError struct {
	cause stallCause
	text  string
}

func (e *stallError) Error() string { return e.text }

// stalls holds the node's stall status. Only watchProgress writes it.
type stalls struct {
	current   atomic.Pointer[stallError] // nil while there is progress
	stepDowns [len(stallCauses)]atomic.Uint64
	abandon   atomic.Pointer[chan struct{}] // closed on resignation or shutdown, to unblock callers that wait for a commit
}

// Stalls returns the status of each possible cause of a stall.
func (n *Node) Stalls() (all []Stall) {
	current := n.stalls.current.Load()
	for cause, name := range stallCauses {
		all = append(all, Stall{name, current != nil && current.cause == stallCause(cause), n.stalls.stepDowns[cause].Load()})
	}
	return all
}

// stallLimit returns how long a single step may take before it counts as a stall. A step is one
// disk operation, or sending the next bytes to a follower. A commit has several steps, so it may
// take much longer on a busy cluster.
func (n *Node) stallLimit() time.Duration { return 4*time.Second + n.o.Failover }

// watchProgress reports stalls, and makes a stalled leader resign. Raft alone would miss them,
// because its heartbeats need neither the disk nor large packets. watchProgress must never wait for
// the disk, the state machine or Raft's main loop.
func (n *Node) watchProgress() {
	defer func() { close(*n.stalls.abandon.Load()) }()
	r := n.raft.Load()
	commit, committed := r.CommitIndex(), time.Now() // the commit index, and when it last advanced or no entry was pending
	for ctxtime.Sleep(n.ctx, tickInterval) {
		term := r.CurrentTerm()
		if index := r.CommitIndex(); index != commit || index >= r.LastIndex() || !n.leads(term) {
			commit, committed = index, time.Now()
		}
		stall, previous := n.diskStall(), n.stalls.current.Load()
		if stall == nil && time.Since(committed) > n.stallLimit() {
			stall = n.replicationStall(term)
		}
		if stall == nil && previous != nil && previous.cause == replicationStalled && n.inService() != nil {
			continue // keep reporting the stall until the node is ready again
		}
		n.stalls.current.Store(stall)
		if stall != nil && (previous == nil || previous.cause != stall.cause) {
			n.o.Log.Error("this node makes no progress", "addr", n.o.Addr, "why", stall)
		} else if stall == nil && previous != nil {
			n.o.Log.Info("this node makes progress again", "addr", n.o.Addr)
		}
		if stall != nil && n.leads(term) && len(n.voters()) > 1 {
			n.resign(term, stall)
		}
	}
}

func (n *Node) diskStall() *stallError {
	took := n.store.Stalled()
	if took <= n.stallLimit() {
		return nil
	}
	if n.store.AwaitsDescriptor() {
		return &stallError{diskStalled, "the store cannot open a file: raise the limit of open files"}
	}
	return &stallError{diskStalled, fmt.Sprintf("the disk is stalled: a read or write in %s has taken %v so far", n.o.Dir, took.Round(time.Second))}
}

func (n *Node) followerStalled(id raft.ServerID, term uint64) bool {
	return n.transport.Progress(id, term).Stalled(n.stallLimit())
}

// replicationStall returns an error that names the stalled voters, or nil if a quorum makes
// progress.
func (n *Node) replicationStall(term uint64) *stallError {
	var stalled []string
	voters := n.voters()
	for _, s := range voters {
		if n.followerStalled(s.ID, term) {
			stalled = append(stalled, string(s.Address))
		}
	}
	if len(voters)-len(stalled) > len(voters)/2 {
		return nil
	}
	return &stallError{replicationStalled, "replication is stalled: no quorum stores new entries. Check the disks of " +
		strings.Join(stalled, " and ") + ", and whether the network passes large packets to them"}
}

// resign gives up leadership in this term. It does not use a leadership transfer, which would need
// Raft's main loop and working replication.
func (n *Node) resign(term uint64, why *stallError) {
	n.o.Log.Warn("stepping down so that another node can lead", "addr", n.o.Addr, "term", term, "why", why)
	n.stalls.stepDowns[why.cause].Add(1)
	n.transport.Resign(term, 5*n.o.Failover) // the others need up to three timeouts to start an election
	close(*n.stalls.abandon.Swap(new(make(chan struct{}))))
	n.o.Changed()
}
