package store

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"

	"go.etcd.io/bbolt"
)

// describeFormat1 builds the manifest of a format 1 directory. A stored one is ignored, because a
// format 1 program may have run since.
func (s *Store) describeFormat1(tx *bbolt.Tx, l label, m *manifest) error {
	m.Cluster, m.Node = l.Cluster, l.Node
	m.Entries = tx.Bucket(entriesBucket).Stats().KeyN
	all, err := os.ReadDir(s.path(snapshotDir))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	var newest snapshotMeta
	for _, e := range all { // by name, so that damage to the newest is not mistaken for its absence
		var named snapshotMeta
		named.ID = e.Name()
		_, err := fmt.Sscanf(named.ID, "%d-%d-", &named.Term, &named.Index)
		if err == nil && !strings.HasSuffix(named.ID, unfinishedSuffix) && named.newerThan(newest) {
			newest = named
		}
	}
	meta, err := s.readMeta(newest.ID)
	if err == nil && (meta.ID != newest.ID || meta.Term != newest.Term || meta.Index != newest.Index) {
		err = errors.New("meta.json describes another snapshot")
	}
	if err != nil {
		return damaged("snapshot "+newest.ID, err)
	}
	m.Snapshot, m.SnapshotSum, m.Values = meta.ID, meta.sum, map[string][]byte{}
	m.Admitted = m.Snapshot != "" // only members are sent one
	return tx.Bucket(valuesBucket).ForEach(func(k, v []byte) error {
		if string(k) != manifestKey {
			m.Values[string(k)] = bytes.Clone(v)
		}
		return nil
	})
}

// migrate adds the manifest and the missing checksums. It is idempotent, and the directory is
// valid format 1 after each transaction.
func (s *Store) migrate() error {
	const batchBytes = 8 << 20
	for next := encodeUint(0); next != nil; {
		err := s.update(func(entries *bbolt.Bucket, _ *manifest) error {
			for size := 0; size < batchBytes; {
				key, value := entries.Cursor().Seek(next)
				if key == nil {
					next = nil
					break
				}
				if next = encodeUint(decodeUint(key) + 1); hasSum(value) {
					continue
				}
				size += len(value)
				if err := entries.Put(key, appendSum(bytes.Clone(value))); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
