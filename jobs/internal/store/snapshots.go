package store

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/queue"
)

const (
	snapshotDir    = "snapshots"
	snapshotSuffix = ".state"
)

var errSuperseded = errors.New("a newer snapshot exists")

// Lineage is the last imported segment. It grows with each import, and so identifies the snapshot
// from which a state descends. Two states of different lineages locate the same payload differently.
type Lineage uint64

// snapshotState belongs to the snapshot in the manifest. Its lock is held while that is replaced.
type snapshotState struct {
	sync.Mutex
	live      []liveSpan
	state     *queue.State // until TakeState
	reclaimed horizon
}

// TakeState returns the state of the snapshot that was loaded by Open, seeded or received, or nil if
// it has been taken. Any earlier state must be out of use, apart from its pinned snapshots.
func (s *Store) TakeState() (*queue.State, Lineage) {
	s.snapshot.Lock()
	defer s.snapshot.Unlock()
	state := s.snapshot.state
	s.snapshot.state = nil
	return state, s.manifest.Load().Imported
}

// Snapshot describes the stored snapshot, with the size of its file. It is zero if there is none.
func (s *Store) Snapshot() raft.SnapshotMeta { return s.manifest.Load().Snapshot }

// SnapshotIndex returns the last log index that the snapshot covers, or 0.
func (s *Store) SnapshotIndex() uint64 { return s.manifest.Load().Snapshot.Index }

func newMeta(index, term uint64, members raft.Configuration, membersIndex uint64) raft.SnapshotMeta {
	return raft.SnapshotMeta{
		Version: 1, ID: fmt.Sprintf("%d.%.8s%s", index, rand.Text(), snapshotSuffix),
		Index: index, Term: term, Configuration: members, ConfigurationIndex: membersIndex,
	}
}

func compareMeta(a, b raft.SnapshotMeta) int {
	return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index))
}

// Save completes a sink of this Store with a snapshot of the local state. It writes no payloads.
func (s *Store) Save(to raft.SnapshotSink, c *queue.Snapshot, lineage Lineage) error {
	k := to.(*sink)
	k.closed = true
	s.snapshot.Lock()
	defer s.snapshot.Unlock()
	if lineage != s.manifest.Load().Imported {
		return errSuperseded
	}
	return s.saveLocked(k.meta, c, func(*manifest, *bounds) {})
}

// install saves a state that replaces the current one.
func (s *Store) install(meta raft.SnapshotMeta, state *queue.State, also func(*manifest, *bounds)) error {
	c := state.Snapshot()
	defer c.Release()
	s.snapshot.Lock()
	defer s.snapshot.Unlock()
	err := s.saveLocked(meta, c, also)
	if err == nil {
		s.snapshot.state = state
	}
	return err
}

// saveLocked writes a snapshot, and records it in one commit with also. That commit syncs the
// imported payloads too.
func (s *Store) saveLocked(meta raft.SnapshotMeta, c *queue.Snapshot, also func(*manifest, *bounds)) error {
	old, name, sum := s.Snapshot(), filepath.Join(snapshotDir, meta.ID), xxhash.New()
	if err := s.Err(); err != nil || compareMeta(meta, old) < 0 {
		return cmp.Or(err, errSuperseded)
	}
	err := c.WriteLocal(io.MultiWriter(sum, counter{&meta.Size}))
	if err = cmp.Or(err, s.checkSpace("a snapshot", meta.Size)); err == nil {
		err = s.writeInSteps(name, c.WriteLocal)
	}
	if exhausted(err) { // the node can keep running: the log still has everything
		return errors.Join(err, s.remove(name))
	} else if err != nil {
		return s.failWrite(err)
	}
	err = s.update(func(m *manifest, log *bounds) {
		m.Snapshot, m.SnapshotSum = meta, sum.Sum64()
		// A log that contradicts the snapshot is from a lost term, also beyond the snapshot. Raft
		// would keep it, vote by it and adopt its membership changes at the next start.
		if last, ok := s.log.get(meta.Index); !ok {
			log.First = max(log.First, meta.Index+1)
		} else if last.term != meta.Term {
			*log = bounds{}
		}
		also(m, log)
	})
	if err != nil {
		return err
	}
	if s.snapshot.live = liveSpans(c); old.ID != "" {
		_ = s.o.FS.Remove(s.path(snapshotDir, old.ID)) // or else at the next Open
	}
	return nil
}

type counter struct{ bytes *int64 }

func (c counter) Write(b []byte) (int, error) {
	*c.bytes += int64(len(b))
	return len(b), nil
}

// readSnapshot fails the Store if the manifest's snapshot is unreadable.
func (s *Store) readSnapshot(m *manifest) (c *queue.Snapshot, err error) {
	b, err := s.readFile(snapshotDir, m.Snapshot.ID)
	if err == nil && xxhash.Sum64(b) != m.SnapshotSum {
		err = errors.New("it fails its checksum")
	}
	if err == nil {
		c, err = queue.ParseLocal(b, s)
	}
	if err != nil && !exhausted(err) {
		err = s.fail(damaged("snapshot "+m.Snapshot.ID, err))
	}
	return c, err
}

func (s *Store) removeOtherSnapshots() error {
	return s.removeSnapshots(func(name string) bool { return name != s.Snapshot().ID && name != "lost+found" })
}

func (s *Store) removeSnapshots(match func(name string) bool) error {
	if !s.exists(snapshotDir) {
		return errors.Join(s.o.FS.MkdirAll(s.path(snapshotDir), 0o700), s.syncDir())
	}
	all, err := s.o.FS.List(s.path(snapshotDir))
	for _, name := range all {
		if match(name) {
			err = errors.Join(err, s.remove(filepath.Join(snapshotDir, name)))
		}
	}
	return err
}
