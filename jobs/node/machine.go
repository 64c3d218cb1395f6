package node

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/internal/memlimit"
	"github.com/fdengine/fullduplex/jobs/internal/store"
	"github.com/fdengine/fullduplex/jobs/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const maxReplyBuffer = 1 << 20

// machine applies the log to the state; a raft.FSM.
type machine struct {
	mu     sync.RWMutex
	state  *queue.State
	broken error // an entry could not be read: the state is behind for ever
	logged int64 // bytes of log applied
	saved  int64 // of these, how many a stored snapshot covers

	replies []byte // a buffer, so that the replies to an entry take one allocation

	savedFootprint int64 // of the state in that snapshot
	lineage        store.Lineage

	applied      atomic.Int64  // index of the latest entry; raft knows only what it has handed over
	membersIndex atomic.Uint64 // of the latest applied membership change
	hasApplied   atomic.Bool   // a leader has served

	store  *store.Store
	served *atomic.Uint64 // latest term in which this node served; it answers only entries of that term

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
	if l.Data == nil {
		if err := m.store.Fill(l); err != nil {
			return m.failLocked(fmt.Errorf("entry %d of the log: %w", l.Index, err))
		}
		defer func() { l.Data = nil }() // Raft retains the whole batch
	}
	defer m.applied.Store(int64(l.Index))
	m.hasApplied.Store(true)
	m.logged += int64(len(l.Data)) + store.EntryOverhead
	if len(l.Data) < 8 {
		return m.breaks(l, fmt.Errorf("%d bytes", len(l.Data)))
	}
	if binary.BigEndian.Uint64(l.Data) != l.Term {
		return &wire.Refusal{Word: wire.NotReady, Term: l.Term, Text: "another term has begun"}
	}
	quiet := m.served == nil || m.served.Load() != l.Term
	replies, err := m.state.ApplyStored(m.replies[:0], l.Data[8:], store.DataRef(l, 8), quiet)
	if err != nil {
		return m.breaks(l, err)
	}
	if events := m.state.Events(); events != nil {
		m.events(events)
	}
	if cap(replies) <= maxReplyBuffer {
		m.replies = replies
		return bytes.Clone(replies)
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
	released := memlimit.Transient(int64(m.state.Size()) / 4) // about the size of the rows
	return snapshot{m.state.Snapshot(), m, m.lineage, m.logged, footprint(m.state), released}, m.broken
}

// StoreConfiguration implements raft.ConfigurationStore.
func (m *machine) StoreConfiguration(index uint64, _ raft.Configuration) {
	m.membersIndex.Store(index)
	m.applied.Store(int64(index))
}

// Restore implements raft.FSM. The store has built the state while it received the snapshot. Raft
// would only log an error.
func (m *machine) Restore(from io.ReadCloser) error {
	defer from.Close()
	if m.load() {
		return nil
	}
	_, err := queue.Read(from)
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.failLocked(fmt.Errorf("the snapshot cannot be read: %w", cmp.Or(err, errors.New("it was not stored"))))
}

// load continues from the store's snapshot, and reports whether it had a new one.
func (m *machine) load() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	state, lineage := m.store.TakeState()
	if state == nil {
		return false
	}
	m.state, m.lineage, m.saved, m.savedFootprint = state, lineage, m.logged, footprint(state)
	m.applied.Store(int64(m.store.SnapshotIndex()))
	return true
}

// snapshot is a raft.FSMSnapshot.
type snapshot struct {
	*queue.Snapshot
	m                 *machine
	lineage           store.Lineage
	logged, footprint int64
	released          func()
}

func (s snapshot) Release() {
	s.Snapshot.Release()
	s.released()
}

func (s snapshot) Persist(to raft.SnapshotSink) error {
	if err := s.m.store.Save(to, s.Snapshot, s.lineage); err != nil {
		return err
	}
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if s.m.lineage == s.lineage {
		s.m.saved, s.m.savedFootprint = s.logged, s.footprint
	}
	return nil
}
