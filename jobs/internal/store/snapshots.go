package store

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"hash/crc64"
	"io"
	"os"
	"syscall"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

const (
	snapshotDir      = "snapshots"
	unfinishedSuffix = ".tmp"
)

// snapshotMeta is the meta.json of raft.FileSnapshotStore.
type snapshotMeta struct {
	raft.SnapshotMeta
	CRC []byte
	sum uint64 // of the file
}

func (m snapshotMeta) newerThan(o snapshotMeta) bool {
	return cmp.Or(cmp.Compare(m.Term, o.Term), cmp.Compare(m.Index, o.Index), cmp.Compare(m.ID, o.ID)) > 0
}

// readMeta returns the zero value for the empty id.
func (s *Store) readMeta(id string) (meta snapshotMeta, err error) {
	if id == "" {
		return meta, nil
	}
	b, err := os.ReadFile(s.path(snapshotDir, id, "meta.json"))
	if err != nil {
		return meta, err
	}
	meta.sum = xxhash.Sum64(b)
	if m := s.manifest.Load(); id == m.Snapshot && meta.sum != m.SnapshotSum {
		return meta, errors.New("meta.json fails its checksum")
	}
	err = json.Unmarshal(b, &meta)
	return meta, err
}

// snapshotError fails the Store if its current snapshot is unreadable. Older ones may be deleted
// at any time.
func (s *Store) snapshotError(id string, err error) error {
	if id != s.manifest.Load().Snapshot || exhausted(err) {
		return err
	}
	return s.fail(damaged("snapshot "+id, err))
}

// exhausted reports a temporary shortage, which says nothing about stored data.
func exhausted(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

func (s *Store) removeOtherSnapshots() error {
	all, err := os.ReadDir(s.path(snapshotDir))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	for _, e := range all {
		if e.Name() != s.manifest.Load().Snapshot && e.Name() != "lost+found" {
			err = errors.Join(err, os.RemoveAll(s.path(snapshotDir, e.Name())))
		}
	}
	return err
}

// Snapshots returns the snapshot store. It lists only the snapshot in the manifest, because the
// log may no longer reach back to an older one.
func (s *Store) Snapshots() raft.SnapshotStore { return snapshots{s} }

// SnapshotIndex returns the last log index that the snapshot covers, or 0.
func (s *Store) SnapshotIndex() uint64 { return s.manifest.Load().SnapshotIndex }

type snapshots struct{ s *Store }

func (f snapshots) List() ([]*raft.SnapshotMeta, error) {
	id := f.s.manifest.Load().Snapshot
	if id == "" {
		return nil, nil
	}
	meta, err := f.s.readMeta(id)
	if err != nil {
		return nil, f.s.snapshotError(id, err)
	}
	return []*raft.SnapshotMeta{&meta.SnapshotMeta}, nil
}

func (f snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, err := f.s.readMeta(id)
	if err != nil {
		return nil, nil, f.s.snapshotError(id, err)
	}
	file, err := os.Open(f.s.path(snapshotDir, id, "state.bin"))
	if err != nil {
		return nil, nil, f.s.snapshotError(id, err)
	}
	crc := crc64.New(crc64.MakeTable(crc64.ECMA))
	if _, err = io.Copy(crc, file); err == nil && !bytes.Equal(crc.Sum(nil), meta.CRC) {
		err = errors.New("state.bin fails its checksum")
	}
	if err == nil {
		_, err = file.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, nil, f.s.snapshotError(id, errors.Join(err, file.Close()))
	}
	return &meta.SnapshotMeta, file, nil
}

func (f snapshots) Create(_ raft.SnapshotVersion, index, term uint64, members raft.Configuration, membersIndex uint64,
	_ raft.Transport) (raft.SnapshotSink, error) {
	return f.s.newSink(index, term, members, membersIndex)
}

// sink is a snapshot being written. It counts only once the manifest names it.
type sink struct {
	raft.SnapshotSink
	s      *Store
	closed bool
}

func (s *Store) newSink(index, term uint64, members raft.Configuration, membersIndex uint64) (*sink, error) {
	s.snapshotMu.Lock()
	defer s.snapshotMu.Unlock()
	const retain = 2 // the previous one is needed until the manifest changes
	files, err := raft.NewFileSnapshotStoreWithLogger(s.o.Dir, retain, hclog.NewNullLogger())
	if err != nil {
		return nil, s.sinkError(err)
	}
	_, addresses := raft.NewInmemTransport("") // only encodes addresses
	to, err := files.Create(1, index, term, members, membersIndex, addresses)
	if err != nil {
		return nil, s.sinkError(err)
	}
	return &sink{SnapshotSink: to, s: s}, nil
}

// sinkError lets the node keep running on a full disk: the log still has everything.
func (s *Store) sinkError(err error) error {
	if exhausted(err) {
		return err
	}
	return s.failWrite(err)
}

func (k *sink) Cancel() error {
	if k.closed {
		return nil
	}
	k.closed = true
	return errors.Join(k.SnapshotSink.Cancel(), k.remove())
}

func (k *sink) remove() error {
	dir := k.s.path(snapshotDir, k.ID())
	return errors.Join(os.RemoveAll(dir), os.RemoveAll(dir+unfinishedSuffix))
}

func (k *sink) Close() error {
	return k.commit(func(*bbolt.Bucket, *manifest) error { return nil })
}

// commit completes the snapshot and records it in one transaction with also.
func (k *sink) commit(also func(*bbolt.Bucket, *manifest) error) error {
	if k.closed {
		return nil
	}
	k.closed = true
	s := k.s
	s.snapshotMu.Lock()
	defer s.snapshotMu.Unlock()
	id := s.manifest.Load().Snapshot
	current, err := s.readMeta(id)
	if err != nil || s.Err() != nil {
		return errors.Join(s.snapshotError(id, cmp.Or(err, s.Err())), k.SnapshotSink.Cancel())
	}
	if err := k.SnapshotSink.Close(); err != nil {
		return s.sinkError(errors.Join(err, k.remove()))
	}
	meta, err := s.readMeta(k.ID())
	if errors.Is(err, os.ErrNotExist) || err == nil && !meta.newerThan(current) {
		if meta.Index == current.Index { // the leader sent the same snapshot again
			return nil
		}
		return errors.Join(errors.New("a newer snapshot exists"), k.remove())
	}
	if err = errors.Join(err, SyncDir(s.path(snapshotDir, k.ID())), SyncDir(s.o.Dir)); err != nil {
		return s.sinkError(errors.Join(err, k.remove()))
	}
	err = s.update(func(entries *bbolt.Bucket, m *manifest) error {
		m.Snapshot, m.SnapshotIndex, m.SnapshotSum = meta.ID, meta.Index, meta.sum
		// Entries that do not lead up to the snapshot may be from a lost term. Raft would keep them,
		// and replicate them if this node became the leader.
		var last raft.Log
		if s.decodeEntry(meta.Index, entries.Get(encodeUint(meta.Index)), &last) != nil || last.Term != meta.Term {
			if err := deleteRange(entries, m, 0, meta.Index); err != nil {
				return err
			}
		}
		return also(entries, m)
	})
	if err == nil && id != "" {
		_ = os.RemoveAll(s.path(snapshotDir, id)) // or else at the next Open
	}
	return err
}
