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

	"github.com/fdengine/fullduplex/jobs/internal/queue"
)

const (
	snapshotDir    = "snapshots"
	snapshotSuffix = ".state"
)

var errSuperseded = errors.New("a newer snapshot exists")

// Lineage identifies the payload locations that a queue state uses: states of different lineages
// may store the same payload at different locations. It is the number of the last imported segment,
// that is, the last one written by loading a snapshot's payloads or by repacking, and not by
// appending a log entry. It grows with each import or repack.
type Lineage uint64

// snapshotState is the in-memory data about the snapshot that the manifest names. Its lock is held
// while that snapshot is replaced.
type snapshotState struct {
	sync.Mutex
	live      []liveSpan
	state     *queue.State // the snapshot's state; nil after TakeState
	reclaimed horizon
}

// TakeState hands over the state of the snapshot that Open loaded, or that was seeded or received
// since. It returns nil if that state has already been taken. The caller must have stopped using
// any earlier state, except through pinned snapshots.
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

// Save stores a snapshot of the local state and closes the sink, which must come from this Store.
// It writes only references to payloads.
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

// install stores a snapshot of state, and keeps state for TakeState to return in place of the
// current one.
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

// saveLocked writes a snapshot file and records it in the manifest. The callback argument can add
// further changes to the same commit. That commit syncs the imported payloads too.
func (s *Store) saveLocked(meta raft.SnapshotMeta, c *queue.Snapshot, also func(*manifest, *bounds)) error {
	old := s.Snapshot()
	name := filepath.Join(snapshotDir, meta.ID)
	sum := xxhash.New()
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
		// A log that contradicts the snapshot comes from a superseded term, so drop it entirely,
		// including entries after the snapshot. Raft would otherwise keep it, use it in elections,
		// and adopt its membership changes at the next start.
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
	s.snapshot.live = liveSpans(c)
	if old.ID != "" {
		_ = s.o.FS.Remove(s.path(snapshotDir, old.ID)) // if this fails, the next Open removes it
	}
	return nil
}

type counter struct{ bytes *int64 }

func (c counter) Write(b []byte) (int, error) {
	*c.bytes += int64(len(b))
	return len(b), nil
}

// readSnapshot reads and verifies the snapshot that m names. Any error other than a resource
// shortage fails the Store.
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
