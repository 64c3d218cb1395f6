package node

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/internal/store"
)

const (
	snapshotBytes  = 16 << 20  // minimum bytes of new entries or garbage that trigger a snapshot under load
	idleGarbage    = 256 << 10 // minimum bytes of garbage that trigger a snapshot on an idle or nearly full node
	idleBytes      = 16 << 10  // a node that logs fewer bytes per upkeepInterval is idle
	upkeepInterval = time.Second
	minRepack      = 64 << 20 // bytes that one repack may copy, or 1/8 of the state if that is more

	// Bounds on the bytes of log that are kept from before the snapshot, so that a lagging follower
	// can catch up without a snapshot transfer.
	minTrailing = 4 << 20
	maxTrailing = 256 << 20
	maxCatchUp  = 1 << 30 // log bytes kept for a reachable follower, on top of the state's size
)

// footprint estimates the bytes that a state needs on disk.
func footprint(s *queue.State) int64 { return s.StoredBytes() + int64(s.Size())/2 }

// growth describes the changes since the stored snapshot, in bytes.
type growth struct {
	logged  int64 // log that a restart would replay
	garbage int64 // disk space that a snapshot would free
	cost    int64 // estimated size of a new snapshot
	live    int64 // disk space that the state needs
}

func (m *machine) growth() growth {
	m.mu.RLock()
	defer m.mu.RUnlock()
	logged := m.logged - m.saved
	return growth{logged, logged + m.savedFootprint - footprint(m.state), int64(m.state.Size()), footprint(m.state)}
}

// due reports whether it is time for a snapshot even under load. A snapshot is due once the log to
// replay is twice the size of a new snapshot, or the garbage exceeds both a new snapshot and a
// quarter of the live data. The log or the garbage, respectively, must also exceed snapshotBytes.
func (m *machine) due() bool {
	g := m.growth()
	return g.logged > max(snapshotBytes, 2*g.cost) || g.garbage > max(snapshotBytes, g.cost, g.live/4)
}

// compact takes snapshots, truncates the log and reclaims disk space.
func (n *Node) compact() {
	var retry time.Time
	unsaved := false // a repack has happened, and no snapshot covers it yet
	for checked, logged := time.Now(), int64(0); ctxtime.Sleep(n.ctx, tickInterval); {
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
		// Errors are ignored here because a store failure stops the node.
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

// repack copies live values out of chunks that are mostly garbage, and reports whether it found
// such chunks. The next snapshot frees them.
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

// relocate updates the next batch of jobs with the new locations of their repacked values, unless a
// received snapshot has replaced the state. The store rejects snapshots taken between the first
// batch and the last.
func (m *machine) relocate(moves *store.Moves, after uint64) (next uint64, more bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.lineage != moves.From {
		return 0, false
	}
	next = m.state.Relocate(after, moves.Apply)
	if next == 0 {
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

// oldestNeeded returns the index of the oldest log entry to keep. A follower that receives a
// snapshot needs the entries after it, or it would be sent one snapshot after another.
func (n *Node) oldestNeeded() uint64 {
	size := n.machine.growth().live
	spare, free := n.headroom()
	// Even a nearly full node keeps some log, because a follower may have no room for a snapshot
	// transfer.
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
