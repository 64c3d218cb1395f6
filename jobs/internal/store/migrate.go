package store

import (
	"errors"
	"io"
	"os"
	"strings"

	"github.com/hashicorp/raft"
)

// migrate converts a directory of format 1 or 2. It copies the data into files that older programs
// ignore, and then replaces the label with a rename. Until then the old files are untouched, and an
// interrupted migration starts over. A read-only Store makes its copy in a temporary directory.
func (s *Store) migrate(l label) error {
	return readLegacy(s.o.Dir, func(old *legacy) (err error) {
		if err := old.describe(l); err != nil {
			return err
		}
		if m := old.manifest; m.Entries == 0 && m.Snapshot == "" && decodeUint(m.Values[termKey]) <= 1 {
			return nil // the node has no history, so treat the directory as empty
		}
		if s.o.ReadOnly {
			if s.scratch, err = os.MkdirTemp("", "jobd-"); err != nil {
				return err
			}
			s.o.Dir = s.scratch
		}
		if err := s.discardMigration(); err != nil {
			return err
		}
		if err := s.copyLegacy(old); err != nil {
			return errors.Join(err, s.closeDatabase(), s.discardMigration())
		}
		return s.commitLabel(migratingFile)
	})
}

func (s *Store) discardMigration() error {
	return errors.Join(s.remove(databaseDir, newMarkFile, migratingFile),
		s.removeSnapshots(func(name string) bool { return strings.HasSuffix(name, snapshotSuffix) }))
}

func (s *Store) copyLegacy(old *legacy) error {
	err := s.openDatabase(create)
	if err == nil && old.meta.ID != "" {
		err = old.readState(func(from io.Reader) error {
			state, lineage, err := s.importState(from)
			if err != nil {
				return err
			}
			meta := newMeta(old.meta.Index, old.meta.Term, old.meta.Configuration, old.meta.ConfigurationIndex)
			return s.install(meta, state, func(m *manifest, _ *bounds) { m.Imported = lineage })
		})
	}
	if err != nil {
		return err
	}
	var batch []*raft.Log
	size := 0
	err = old.eachEntry(func(l *raft.Log) (err error) {
		batch, size = append(batch, l), size+len(l.Data)
		if size >= memTableSize {
			err = s.StoreLogs(batch)
			batch = nil
			size = 0
		}
		return err
	})
	if err == nil {
		err = s.StoreLogs(batch)
	}
	if err != nil {
		return err
	}
	return s.update(func(m *manifest, _ *bounds) { m.Identity, m.Values = old.manifest.Identity, old.manifest.Values })
}

// relabel upgrades a directory of format 3 or later to the newest format. Only the label changes.
func (s *Store) relabel() error {
	if err := s.remove(migratingFile); err != nil {
		return err
	}
	return s.writeLabel(migratingFile)
}
