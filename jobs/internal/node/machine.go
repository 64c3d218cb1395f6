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
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/internal/store"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const maxReplyBuffer = 1 << 20

// machine is the raft.FSM that applies log entries to the queue state.
type machine struct {
	mu     sync.RWMutex
	state  *queue.State
	broken error // set once an entry cannot be read; no later entry is applied
	logged int64 // bytes of log applied
	saved  int64 // value of the logged field when the latest stored snapshot was taken

	replies []byte // reused buffer, so that an entry's replies take one allocation

	savedFootprint int64 // estimated disk size of the state at the latest stored snapshot, in bytes
	lineage        store.Lineage

	applied      atomic.Int64  // index of the latest applied entry; Raft's applied index also counts queued ones
	membersIndex atomic.Uint64 // index of the latest applied membership change
	hasApplied   atomic.Bool   // a command entry has been applied, which proves that some leader has served requests

	store  *store.Store
	served *atomic.Uint64 // latest term in which this node served; only its entries need replies

	events     func([]wire.Event)
	replyLimit func(id string) int
	failed     chan<- error
}

// appendTerm appends the prefix of a log entry: the term in which the entry was proposed.
func appendTerm(dst []byte, term uint64) []byte { return binary.BigEndian.AppendUint64(dst, term) }

// Apply implements raft.FSM. It returns the replies as []byte, or an error. Every replica skips an
// entry that was proposed in one term but appended in a later one, because requests sent before it
// may have been lost.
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
		defer func() { l.Data = nil }() // free the data, since Raft retains the whole batch
	}
	defer m.applied.Store(int64(l.Index))
	m.hasApplied.Store(true)
	m.logged += int64(len(l.Data)) + store.EntryOverhead
	if len(l.Data) < 8 {
		return m.failUnreadableLocked(l, fmt.Errorf("%d bytes", len(l.Data)))
	}
	if binary.BigEndian.Uint64(l.Data) != l.Term {
		return &wire.Refusal{Word: wire.NotReady, Term: l.Term, Text: "another term has begun"}
	}
	quiet := m.served == nil || m.served.Load() != l.Term
	m.state.LimitReplies(m.replyLimit) // a snapshot may have replaced the state
	replies, err := m.state.ApplyStored(m.replies[:0], l.Data[8:], store.DataRef(l, 8), quiet)
	if err != nil {
		return m.failUnreadableLocked(l, err)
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

func (m *machine) failUnreadableLocked(l *raft.Log, err error) error {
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
	released := memlimit.Transient(int64(m.state.Size()) / 4) // estimated memory of the snapshot's encoded jobs
	return snapshot{m.state.Snapshot(), m, m.lineage, m.logged, footprint(m.state), released}, m.broken
}

// StoreConfiguration implements raft.ConfigurationStore.
func (m *machine) StoreConfiguration(index uint64, _ raft.Configuration) {
	m.membersIndex.Store(index)
	m.applied.Store(int64(index))
}

// Restore implements raft.FSM. It takes the state that the store built while receiving the
// snapshot. A failure stops the node, because Raft would only log it.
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

// load replaces the state with that of the store's snapshot, and reports whether the store had a
// new one.
func (m *machine) load() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	state, lineage := m.store.TakeState()
	if state == nil {
		return false
	}
	m.state = state
	m.lineage = lineage
	m.saved = m.logged
	m.savedFootprint = footprint(state)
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
