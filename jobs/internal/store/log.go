package store

import (
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
)

// entryHeaderSize is the size of the header before a stored entry's data: term (8 bytes), data size
// (4) and type (1).
const entryHeaderSize = 13

func appendEntryHeader(b []byte, l *raft.Log) []byte {
	return append(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, l.Term), uint32(len(l.Data))), byte(l.Type))
}

// readEntry returns a stored entry, whether or not the log still includes it. Its data is appended to buf.
func readEntry(it *pebble.Iterator, index uint64, buf []byte) (e entry, found bool, err error) {
	found, err = visit(it, span{entryBase + index, 0, 1}, func(c chunk) {
		e = entry{term: binary.BigEndian.Uint64(c.data), size: binary.BigEndian.Uint32(c.data[8:]), kind: raft.LogType(c.data[12])}
		if cap(buf) < int(e.size) {
			buf = make([]byte, 0, e.size)
		}
		e.data = append(buf, c.data[entryHeaderSize:]...)
	})
	if found && len(e.data) < int(e.size) {
		rest := span{entryBase + index, 1, (entryHeaderSize+e.size-1)/chunkSize + 1}
		found, err = visit(it, rest, func(c chunk) { e.data = append(e.data, c.data...) })
	}
	return e, found && len(e.data) == int(e.size), err
}

// DataRef returns the location of l.Data[skip:].
func DataRef(l *raft.Log, skip int) queue.Ref {
	return queue.Ref{Segment: entryBase + l.Index, Offset: uint32(entryHeaderSize + skip), Size: uint32(len(l.Data) - skip)}
}

// FirstIndex implements raft.LogStore.
func (s *Store) FirstIndex() (uint64, error) { return s.log.bounds().First, s.Err() }

// LastIndex implements raft.LogStore.
func (s *Store) LastIndex() (uint64, error) { return max(s.log.bounds().End, 1) - 1, s.Err() }

// GetLog implements raft.LogStore.
func (s *Store) GetLog(index uint64, l *raft.Log) error {
	if err := s.Describe(index, l); err != nil {
		return err
	}
	return s.Fill(l)
}

// Describe is like GetLog, but omits the data of a command entry, which [Store.Fill] can load
// later. That saves memory, because Raft limits its batches by the number of entries and not by
// size.
func (s *Store) Describe(index uint64, l *raft.Log) error {
	e, ok := s.log.get(index)
	if !ok && index == s.SnapshotIndex()+1 {
		// Return a placeholder entry with term 0. Raft keeps its cached last index even after a
		// snapshot has discarded the log, and overwrites entries below that index only if their
		// terms conflict with the leader's. Term 0 conflicts with every entry, and the Fill method
		// rejects the placeholder.
		*l = raft.Log{Index: index, Type: raft.LogCommand}
		return s.Err()
	}
	if !ok {
		return raft.ErrLogNotFound
	}
	*l = raft.Log{Index: index, Term: e.term, Type: e.kind}
	if e.kind == raft.LogCommand {
		return s.Err()
	}
	return s.Fill(l)
}

// Fill loads l.Data if it is nil. The caller must not modify the data. The error is
// raft.ErrLogNotFound if the entry has been overwritten or reclaimed.
func (s *Store) Fill(l *raft.Log) error {
	if l.Data != nil {
		return nil
	}
	e, found := s.log.get(l.Index)
	if listed := found; !listed || len(e.data) != int(e.size) {
		err := s.scan(address{entryBase + l.Index, 0}.key(), address{entryBase + l.Index + 1, 0}.key(), func(it *pebble.Iterator) (err error) {
			e, found, err = readEntry(it, l.Index, nil)
			return err
		})
		if err != nil {
			return err
		}
		if _, still := s.log.get(l.Index); listed && still && !found {
			return s.fail(damagedLog(missingEntry(l.Index)))
		}
	}
	if !found || e.term != l.Term {
		return raft.ErrLogNotFound
	}
	l.Data = e.data
	return nil
}

func missingEntry(index uint64) error { return fmt.Errorf("entry %d is missing", index) }

// StoreLog implements raft.LogStore.
func (s *Store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. It retains the entries' data. It skips entries that the
// snapshot covers, because jobs may refer to the copies already stored.
func (s *Store) StoreLogs(logs []*raft.Log) error {
	done := s.pending.begin()
	defer func() { done() }()
	s.writer.Lock()
	defer s.writer.Unlock()
	for len(logs) > 0 && logs[0].Index <= s.SnapshotIndex() {
		logs = logs[1:]
	}
	next := max(s.writer.head.Log.End, s.SnapshotIndex()+1)
	for i, l := range logs {
		if want := next + uint64(i); l.Index != want {
			return fmt.Errorf("cannot append entry %d to the log in place of %d", l.Index, want)
		}
	}
	for rest := logs; len(rest) > 0; {
		h := s.writer.head
		n := 0
		size := 0
		if h.Log.First == 0 {
			h.Log.First = next
		}
		for ; n < len(rest) && size < batchBytes; n++ {
			size += len(rest[n].Data) + entryHeaderSize + addressSize
			h.Log.End, h.TermSum = rest[n].Index+1, h.TermSum+rest[n].Term
		}
		err := s.commitLocked(h, &pebble.WriteOptions{Sync: n == len(rest)}, size, func(b *pebble.Batch) {
			var header [entryHeaderSize]byte
			for _, l := range rest[:n] {
				putSegment(b, entryBase+l.Index, appendEntryHeader(header[:0], l), l.Data)
			}
		})
		if err != nil {
			return err
		}
		rest = rest[n:]
		if len(rest) > 0 {
			done()
			done = s.pending.begin() // restart the stall timer after each batch
		}
	}
	for _, l := range logs {
		s.log.append(l.Index, entry{l.Term, uint32(len(l.Data)), l.Type, l.Data})
	}
	return s.Err()
}

// DeleteRange implements raft.LogStore for a prefix or a suffix of the log.
func (s *Store) DeleteRange(first, last uint64) error {
	defer s.pending.begin()()
	return s.update(func(_ *manifest, log *bounds) {
		if first <= log.First {
			log.First = max(log.First, last+1)
		} else {
			log.End = min(log.End, first)
		}
	})
}

// DropStaleSuffix deletes entries that follow the snapshot but have an earlier term. Earlier
// releases kept them when they installed a snapshot that contradicted the log.
func (s *Store) DropStaleSuffix() error {
	snapshot := s.Snapshot()
	if next, ok := s.log.get(snapshot.Index + 1); !ok || next.term >= snapshot.Term {
		return nil
	}
	return s.update(func(_ *manifest, log *bounds) { *log = bounds{} })
}

// HasChanges reports whether the log has a command or a membership change in (after, upTo] that the
// snapshot does not cover.
func (s *Store) HasChanges(after, upTo uint64) bool {
	for index := max(after, s.SnapshotIndex()) + 1; index <= upTo; index++ {
		if e, ok := s.log.get(index); !ok || e.kind == raft.LogCommand || e.kind == raft.LogConfiguration {
			return true
		}
	}
	return false
}
