package node

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/internal/store"
	"github.com/fdengine/fullduplex/jobs/queue"
)

const (
	snapshotBytes  = 16 << 20  // of new entries or of garbage, at least, between snapshots under load
	idleGarbage    = 256 << 10 // is worth a snapshot on an idle node, or a nearly full one
	idleBytes      = 16 << 10  // of entries in an upkeepInterval, below which a node is idle
	upkeepInterval = time.Second
	minRepack      = 64 << 20 // bytes that one repack may copy; an eighth of a larger state

	// Entries before the snapshot spare a lagging follower a transfer.
	minTrailing = 4 << 20
	maxTrailing = 256 << 20
	maxCatchUp  = 1 << 30 // beyond the size of the state, for a follower that is reachable
)

// footprint estimates the bytes that a state needs on disk.
func footprint(s *queue.State) int64 { return s.StoredBytes() + int64(s.Size())/2 }

// growth describes the changes since the stored snapshot, in bytes.
type growth struct {
	logged  int64 // that a restart would replay
	garbage int64 // that a snapshot would free
	cost    int64 // the equivalent of taking one
	live    int64 // the footprint of the state
}

func (m *machine) growth() growth {
	m.mu.RLock()
	defer m.mu.RUnlock()
	logged := m.logged - m.saved
	return growth{logged, logged + m.savedFootprint - footprint(m.state), int64(m.state.Size()), footprint(m.state)}
}

// due reports whether it is time for a snapshot even under load.
func (m *machine) due() bool {
	g := m.growth()
	return g.logged > max(snapshotBytes, 2*g.cost) || g.garbage > max(snapshotBytes, g.cost, g.live/4)
}

// compact takes snapshots, truncates the log and reclaims disk space.
func (n *Node) compact() {
	var retry time.Time
	unsaved := false // a repack waits for a snapshot
	for checked, logged := time.Now(), int64(0); pause(n.ctx, tickInterval); {
		g, periodic := n.machine.growth(), time.Since(checked) >= upkeepInterval
		spare, _ := n.headroom()
		eager := g.garbage > spare/4 || periodic && g.logged-logged < idleBytes
		if time.Now().After(retry) && (unsaved || n.machine.due() || eager && g.garbage > max(idleGarbage, g.cost/4)) {
			before := n.store.Snapshot().ID
			if !n.save() {
				retry = time.Now().Add(retryInterval)
			}
			unsaved = unsaved && n.store.Snapshot().ID == before
		} else if !periodic {
			continue
		}
		checked, logged = time.Now(), n.machine.growth().logged
		// The store's failures stop the node.
		n.store.SyncMark()
		if first, _ := n.store.FirstIndex(); first != 0 {
			if keep := n.oldestNeeded(); keep > first {
				_ = n.store.DeleteRange(0, keep-1)
			}
		}
		_ = n.store.Reclaim()
		unsaved = n.repack() || unsaved
	}
}

// repack moves the survivors out of mostly dead chunks, and reports whether there were any. The
// next snapshot frees those chunks.
func (n *Node) repack() bool {
	_, free := n.headroom()
	moves, _ := n.store.Repack(n.ctx, min(max(minRepack, n.machine.growth().live/8), free/4))
	if moves == nil {
		return false
	}
	for after, more := uint64(0), true; more; {
		after, more = n.machine.relocate(moves, after)
	}
	return true
}

// relocate applies the moves to some jobs, unless a received snapshot has replaced the state. The
// store accepts no snapshot of the state between the first step and the last.
func (m *machine) relocate(moves *store.Moves, after uint64) (next uint64, more bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lineage != moves.From {
		return 0, false
	}
	if next = m.state.Relocate(after, moves.Apply); next == 0 {
		m.lineage = moves.To
	}
	return next, next != 0
}

func (n *Node) save() (ok bool) {
	err := await(n.ctx, n.raft.Load().Snapshot())
	if err != nil && n.ctx.Err() == nil && !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		n.o.Log.Warn("snapshot failed and will be retried", "err", err)
		return false
	}
	return true
}

// oldestNeeded returns the index from which the log is kept. A follower that receives a snapshot
// needs the entries after it, or it would be sent one snapshot after another.
func (n *Node) oldestNeeded() uint64 {
	size := n.machine.growth().live
	spare, free := n.headroom()
	// A nearly full node keeps a little too: a follower may have no room for a transfer.
	trailing := min(minTrailing+size, maxTrailing, max(spare/4, min(minTrailing, free/16)))
	catchUp := min(maxCatchUp+size, free/2)
	keep, last := max(n.store.TrailingFrom(trailing), n.store.TrailingWasteFrom(minTrailing+size/8)), n.raft.Load().LastIndex()
	for _, f := range n.Followers() {
		if match := last - min(last, f.Lag); f.Reachable && match < keep {
			keep = min(keep, max(match, n.store.TrailingFrom(catchUp)))
		}
	}
	return keep
}
