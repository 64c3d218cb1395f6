package store

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"sync"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2"
)

var errOtherNode = fmt.Errorf(`%w: the file "node" and the log name different nodes`, ErrDamaged)

// verify reads and checks all the data that the node needs, without changing the directory. It
// loads the manifest, the log's index and the snapshot's state.
func (s *Store) verify(l label) error {
	mark, err := s.readMark()
	if err != nil {
		return err
	}
	if err := s.openDatabase(readOnly); err != nil {
		return err
	}
	h, m, err := s.readHead()
	switch {
	case err != nil:
		return err
	case h.Commit < mark:
		return damagedLog(fmt.Errorf("it ends at commit %d of %d", h.Commit, mark))
	case m.Node != l.Node:
		return errOtherNode
	case h.Log.End == 0 && m.Snapshot.ID == "" && decodeUint(m.Values[termKey]) <= 1:
		return nil // the node has no history, so treat the directory as empty
	}
	s.writer.head = h
	s.manifest.Store(m)
	if m.Snapshot.ID == "" {
		return s.verifyChunks(h)
	}
	c, err := s.readSnapshot(m)
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	var stateErr error
	wg.Go(func() { s.snapshot.state, stateErr = c.State() })
	s.snapshot.live = liveSpans(c)
	err = s.verifyChunks(h)
	wg.Wait()
	return cmp.Or(err, stateErr)
}

func (s *Store) readHead() (h head, m *manifest, err error) {
	err = s.scan(headKey, nil, func(it *pebble.Iterator) error {
		if it.First() {
			_, _ = binary.Decode(it.Value(), binary.BigEndian, &h)
		}
		if !it.SeekGE(manifestKey) || xxhash.Sum64(it.Value()) != h.ManifestSum {
			return errors.New("the manifest is missing or fails its checksum")
		}
		return json.Unmarshal(it.Value(), &m)
	})
	return h, m, err
}

// verifyChunks reads every payload and entry. Pebble verifies the checksums.
func (s *Store) verifyChunks(h head) error {
	return s.scan(nil, headKey, func(it *pebble.Iterator) error {
		for _, p := range s.snapshot.live {
			if h.Log.First != 0 && p.segment >= entryBase+h.Log.First {
				break
			}
			if complete, err := visit(it, p.span, func(chunk) {}); !complete {
				return cmp.Or(err, missingPayload(p.span))
			}
		}
		var buf []byte
		for index := h.Log.First; index < h.Log.End; index++ {
			e, found, err := readEntry(it, index, buf[:0])
			if !found {
				return cmp.Or(err, missingEntry(index))
			}
			buf, e.data = e.data, nil
			s.log.append(index, e)
		}
		if s.log.termSum(h.Log) != h.TermSum {
			return errors.New("it has entries that were overwritten")
		}
		return nil
	})
}

// verifyEmpty checks that a directory without a label file (nodeFile) holds no history.
func (s *Store) verifyEmpty() error {
	if s.exists(creatingFile) {
		return nil
	}
	missing := fmt.Errorf(`%w: the file "node" is missing, but there is a log or snapshot`, ErrDamaged)
	for _, dir := range []string{snapshotDir, databaseDir} {
		if all, _ := s.o.FS.List(s.path(dir)); len(all) > 0 {
			return missing
		}
	}
	if !s.exists(markFile) {
		return nil
	}
	if file, err := s.o.FS.Stat(s.path(markFile)); err != nil || file.Size() == 0 {
		return err
	}
	// Format 1 created an empty log while it waited for its peers.
	return readLegacy(s.o.Dir, func(old *legacy) error {
		if old.countEntries() > 0 {
			return missing
		}
		return nil
	})
}
