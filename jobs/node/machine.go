package node

import (
	"encoding/binary"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// machine applies the log to the state; a raft.FSM.
type machine struct {
	mu     sync.RWMutex
	state  *queue.State
	broken error // an entry could not be read: the state is behind for ever
	logged int   // bytes of log applied
	saved  int   // of these, how many a stored snapshot covers

	applied      atomic.Int64  // index of the latest entry; raft knows only what it has handed over
	membersIndex atomic.Uint64 // of the latest applied membership change
	hasApplied   atomic.Bool   // a leader has served

	snapshots raft.SnapshotStore

	events func([]wire.Event)
	failed chan<- error
}

// An entry in the log begins with the term that it was meant for.
func appendTerm(dst []byte, term uint64) []byte { return binary.BigEndian.AppendUint64(dst, term) }

// Apply returns the replies as []byte, or an error. An entry that was accepted in one term and came
// into the log in a later one is left out, everywhere: what was sent before it may be lost.
func (m *machine) Apply(l *raft.Log) any {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.broken != nil {
		return m.broken
	}
	defer m.applied.Store(int64(l.Index))
	m.hasApplied.Store(true)
	m.logged += len(l.Data) + 512 // what an entry costs beside its content
	if len(l.Data) < 8 {
		return m.breaks(l, fmt.Errorf("%d bytes", len(l.Data)))
	}
	if binary.BigEndian.Uint64(l.Data) != l.Term {
		return &wire.Refusal{Word: wire.NotReady, Term: l.Term, Text: "another term has begun"}
	}
	replies, err := m.state.Apply(nil, l.Data[8:])
	if err != nil {
		return m.breaks(l, err)
	}
	if events := m.state.Events(); events != nil {
		m.events(events)
	}
	return replies
}

func (m *machine) breaks(l *raft.Log, err error) error {
	return m.failLocked(fmt.Errorf("entry %d of the log cannot be read, a later version may have written it: %w", l.Index, err))
}

func (m *machine) failLocked(err error) error {
	m.broken = err
	select {
	case m.failed <- m.broken:
	default:
	}
	return m.broken
}

// Snapshot implements raft.FSM.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return snapshot{m.state.Snapshot(), m, m.logged}, m.broken
}

// due reports whether it is time for a snapshot.
func (m *machine) due() bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.logged-m.saved > max(16<<20, m.state.Size())
}

// StoreConfiguration implements raft.ConfigurationStore.
func (m *machine) StoreConfiguration(index uint64, _ raft.Configuration) {
	m.membersIndex.Store(index)
	m.applied.Store(int64(index))
}

// Restore implements raft.FSM. Raft has stored the snapshot already, and would only log an error.
func (m *machine) Restore(from io.ReadCloser) error {
	defer from.Close()
	state, err := queue.Read(from)
	stored, _ := m.snapshots.List() // the store reports its own failures
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil {
		return m.failLocked(fmt.Errorf("the snapshot cannot be read: %w", err))
	}
	m.state, m.saved = state, m.logged
	for _, s := range stored {
		m.applied.Store(int64(s.Index))
	}
	return nil
}

// load restores the stored snapshot. It returns nil if there is none.
func (m *machine) load(from raft.SnapshotStore) (*raft.SnapshotMeta, error) {
	m.snapshots = from
	stored, err := from.List()
	if len(stored) == 0 {
		return nil, err
	}
	meta, state, err := from.Open(stored[0].ID)
	if err != nil {
		return nil, err
	}
	return meta, m.Restore(state)
}

type snapshot struct {
	*queue.Snapshot
	m      *machine
	logged int
}

// Persist implements raft.FSMSnapshot.
func (s snapshot) Persist(to raft.SnapshotSink) error {
	if err := s.Write(to); err != nil {
		_ = to.Cancel()
		return err
	}
	if err := to.Close(); err != nil {
		return err
	}
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	s.m.saved = max(s.m.saved, s.logged)
	return nil
}

// Release implements raft.FSMSnapshot.
func (s snapshot) Release() {}
