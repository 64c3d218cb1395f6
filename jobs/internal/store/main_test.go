package store

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var identity = Identity{Cluster: "c", Node: "n", Admitted: true}

func openOn(t *testing.T, disk vfs.FS, dir string) *Store {
	t.Helper()
	s, err := Open(Options{Dir: dir, FS: disk})
	require.NoError(t, err)
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func open(t *testing.T, dir string) *Store { return openOn(t, nil, dir) }

func command(index uint64, requests ...wire.Request) *raft.Log {
	data := queue.AppendEntry(nil, time.UnixMilli(1_700_000_000_000))
	for _, q := range requests {
		data = q.Append(data)
	}
	return &raft.Log{Index: index, Term: 2, Data: data}
}

func submit(id uint64, size int) wire.Submit {
	payload := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(id), byte(id >> 8)}).Read(payload)
	return wire.Submit{Job: wire.Job{ID: fmt.Sprint(id), Queue: "q", Payload: payload}}
}

// entryAt returns the entry at index in the fixed log that the tests share. That log begins at
// index 2.
func entryAt(index uint64) *raft.Log {
	return command(index, submit(index, int(index*2749%9000)), wire.Cancel{ID: fmt.Sprint(index / 3 * 2)})
}

// expectedState returns the expected state after the entries up to index, computed in memory.
func expectedState(t *testing.T, index uint64) *queue.State {
	state := queue.New()
	for i := uint64(2); i <= index; i++ {
		_, err := state.Apply(nil, entryAt(i).Data)
		require.NoError(t, err)
	}
	return state
}

func digest(t *testing.T, state *queue.State) uint64 {
	sum, c := xxhash.New(), state.Snapshot()
	defer c.Release()
	require.NoError(t, c.Write(sum))
	return sum.Sum64()
}

// replica applies a Store's log to a queue.State, as a node does.
type replica struct {
	*Store
	t       *testing.T
	state   *queue.State
	lineage Lineage
	index   uint64
}

func replay(t *testing.T, s *Store) *replica {
	r := &replica{Store: s, t: t, index: s.SnapshotIndex()}
	r.state, r.lineage = s.TakeState()
	for last, _ := s.LastIndex(); r.index < last; {
		var l raft.Log
		require.NoError(t, s.GetLog(r.index+1, &l))
		r.apply(&l)
	}
	return r
}

func createReplica(t *testing.T, s *Store) *replica {
	require.NoError(t, s.Create(identity, &Seed{Addr: "a:1", Index: 1, Term: 1, State: queue.NewStored(s)}))
	return replay(t, s)
}

func (r *replica) apply(l *raft.Log) {
	_, err := r.state.ApplyStored(nil, l.Data, DataRef(l, 0), true)
	require.NoError(r.t, err)
	r.index = l.Index
}

func (r *replica) commit(l *raft.Log) error {
	err := r.StoreLog(l)
	if err == nil {
		r.apply(l)
	}
	return err
}

func (r *replica) advance(to uint64) {
	for r.index < to {
		require.NoError(r.t, r.commit(entryAt(r.index+1)))
	}
}

func (r *replica) sink(index, term uint64) raft.SnapshotSink {
	to, _ := r.Snapshots().Create(1, index, term, raft.Configuration{}, 1, nil)
	return to
}

// checkpoint takes a snapshot and reclaims the log.
func (r *replica) checkpoint() error {
	c := r.state.Snapshot()
	err := r.Save(r.sink(r.index, 2), c, r.lineage)
	c.Release()
	if err != nil {
		return err
	}
	if err := r.DeleteRange(0, r.index); err != nil {
		return err
	}
	return r.Reclaim()
}

func (r *replica) receive(index, term uint64) error {
	to := r.sink(index, term)
	_ = expectedState(r.t, index).Snapshot().Write(to) // Close returns any write error
	err := to.Close()
	if err == nil {
		*r = *replay(r.t, r.Store)
	}
	return err
}

func (r *replica) requireHistory(atLeast uint64) {
	r.t.Helper()
	require.Equal(r.t, identity, r.Identity())
	require.GreaterOrEqual(r.t, r.index, atLeast)
	require.Equal(r.t, digest(r.t, expectedState(r.t, r.index)), digest(r.t, r.state))
}

// filled returns a replica at index 13 with three kinds of payloads: imported from a snapshot, kept
// after their entries were deleted from the log, and still in the write-ahead log.
func filled(t *testing.T) *replica {
	r := createReplica(t, open(t, t.TempDir()))
	require.NoError(t, r.receive(4, 2))
	r.advance(8)
	require.NoError(t, r.checkpoint())
	r.advance(13)
	return r
}

func files(t *testing.T, dir string) map[string][]byte {
	all := map[string][]byte{}
	require.NoError(t, filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() && d.Name() != "LOCK" {
			all[name], err = os.ReadFile(name)
		}
		return err
	}))
	return all
}
