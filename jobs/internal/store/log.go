package store

import (
	"fmt"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// An entry is stored under its index as MessagePack, followed by a checksum.
var msgpack = func() *codec.MsgpackHandle {
	h := new(codec.MsgpackHandle)
	h.TimeNotBuiltin = true // as format 1 encodes times
	return h
}()

// decodeEntry accepts a value without a checksum only in format 1.
func (s *Store) decodeEntry(index uint64, value []byte, l *raft.Log) error {
	summed := hasSum(value)
	if summed || !s.sealed.Load() {
		*l = raft.Log{}
		d := codec.NewDecoderBytes(value, msgpack)
		if d.Decode(l) == nil && l.Index == index && (summed || d.NumBytesRead() == len(value)) {
			return nil
		}
	}
	return fmt.Errorf("entry %d fails its checksum", index)
}

// FirstIndex implements raft.LogStore.
func (s *Store) FirstIndex() (uint64, error) { return s.index((*bbolt.Cursor).First) }

// LastIndex implements raft.LogStore.
func (s *Store) LastIndex() (uint64, error) { return s.index((*bbolt.Cursor).Last) }

func (s *Store) index(seek func(*bbolt.Cursor) (key, value []byte)) (index uint64, err error) {
	err = s.view(func(tx *bbolt.Tx) error {
		key, _ := seek(tx.Bucket(entriesBucket).Cursor())
		index = decodeUint(key)
		return nil
	})
	return index, err
}

// GetLog implements raft.LogStore.
func (s *Store) GetLog(index uint64, l *raft.Log) error {
	found := false
	err := s.view(func(tx *bbolt.Tx) error {
		value := tx.Bucket(entriesBucket).Get(encodeUint(index))
		if found = value != nil; !found {
			return nil
		}
		return s.decodeEntry(index, value, l)
	})
	if err == nil && !found {
		return raft.ErrLogNotFound
	}
	return err
}

// StoreLog implements raft.LogStore.
func (s *Store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (s *Store) StoreLogs(logs []*raft.Log) error {
	return s.update(func(entries *bbolt.Bucket, m *manifest) error {
		for _, l := range logs {
			key, value := encodeUint(l.Index), make([]byte, 0, len(l.Data)+128)
			if err := codec.NewEncoderBytes(&value, msgpack).Encode(l); err != nil {
				return err
			}
			if entries.Get(key) == nil {
				m.Entries++
			}
			if err := entries.Put(key, appendSum(value)); err != nil {
				return err
			}
		}
		return nil
	})
}

// DeleteRange implements raft.LogStore.
func (s *Store) DeleteRange(first, last uint64) error {
	return s.update(func(entries *bbolt.Bucket, m *manifest) error { return deleteRange(entries, m, first, last) })
}

func deleteRange(entries *bbolt.Bucket, m *manifest, first, last uint64) error {
	c := entries.Cursor()
	for key, _ := c.Seek(encodeUint(first)); key != nil && decodeUint(key) <= last; key, _ = c.Seek(key) {
		if err := c.Delete(); err != nil {
			return err
		}
		m.Entries--
	}
	return nil
}
