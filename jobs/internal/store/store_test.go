package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestCorruptionIsDetectedOrHarmless(t *testing.T) {
	t.Parallel()
	r := filled(t)
	require.NoError(t, r.Close())
	damageEachFile(t, r.o.Dir)
}

func damageEachFile(t *testing.T, dir string) {
	rnd, all := rand.New(rand.NewPCG(1, 2)), files(t, dir)
	restore := func() {
		require.NoError(t, os.RemoveAll(dir))
		for name, b := range all {
			require.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, b, 0o600)))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		for round := range 1 + min(len(all[name]), 1+4**effort) {
			b, at := bytes.Clone(all[name]), rnd.IntN(max(1, len(all[name])))
			switch {
			case round < 2:
				b = nil
			case round%4 == 0:
				b = b[:at]
			case round%4 == 1:
				clear(b[at:min(len(b), at+512)])
			case round%4 == 2:
				b[at] ^= 1 << rnd.IntN(8)
			default: // flip a bit near the start of a page, in bbolt's header or element table
				b[at/4096*4096+at%4096%96] ^= 1 << rnd.IntN(8)
			}
			require.NoError(t, os.RemoveAll(name))
			if round > 0 {
				require.NoError(t, os.WriteFile(name, b, 0o600))
			}
			before := files(t, dir)
			if s, err := Open(Options{Dir: dir}); err == nil {
				require.False(t, s.Empty(), "%s, round %d", name, round)
				replay(t, s).requireHistory(13)
				require.NoError(t, s.Close())
				restore()
			} else {
				require.True(t, errors.Is(err, ErrDamaged) || errors.Is(err, ErrNewerFormat), "%s: %v", name, err)
				require.True(t, maps.EqualFunc(before, files(t, dir), bytes.Equal), "%s, round %d: %v", name, round, err)
			}
		}
		restore()
	}
}

func TestRandomAppendsAndTruncationsAlwaysReopen(t *testing.T) {
	t.Parallel()
	disk, rnd := vfs.NewMem(), rand.New(rand.NewPCG(3, 4))
	r := createReplica(t, openOn(t, disk, "/"))
	for range 8 * *effort {
		index := r.index
		var lost []*raft.Log
		for i := range 1 + rnd.Uint64N(300) {
			lost = append(lost, &raft.Log{Index: index + 1 + i, Term: 1, Data: make([]byte, rnd.IntN(1<<rnd.IntN(18)))})
		}
		require.NoError(t, r.StoreLogs(lost))
		if rnd.IntN(2) == 0 {
			require.NoError(t, r.checkpoint())
		}
		require.NoError(t, r.DeleteRange(index+1, index+uint64(len(lost))))
		index += rnd.Uint64N(4)
		r.advance(index)
		require.NoError(t, r.Close())
		r = replay(t, openOn(t, disk, "/"))
		require.Equal(t, index, r.index)
		r.requireHistory(index)
	}
}

func TestDamageWhileOpenFailsEveryLaterWrite(t *testing.T) {
	for _, damage := range []func(string) error{os.Remove, func(name string) error { return os.Truncate(name, 0) }} {
		for _, pattern := range []string{markFile, "pebble/*.log"} {
			s := filled(t)
			var reported []error
			s.o.OnFailure = func(err error) { reported = append(reported, err) }
			names, err := filepath.Glob(s.path(pattern))
			require.NoError(t, err)
			require.NoError(t, damage(slices.Max(names)))
			require.ErrorIs(t, s.StoreLog(&raft.Log{Index: 14}), ErrDamaged)
			require.ErrorIs(t, s.SetUint64([]byte(termKey), 9), ErrDamaged)
			require.Len(t, reported, 1)
		}
	}
}

func TestInterruptedCreationLeavesEmptyStore(t *testing.T) {
	s := open(t, t.TempDir())
	var backup bytes.Buffer
	require.NoError(t, expectedState(t, 9).Snapshot().WriteBackup(&backup))
	_, err := s.Stage(&backup)
	require.NoError(t, err)
	require.True(t, s.Empty())
	require.NoError(t, s.Close())
	require.Empty(t, files(t, s.o.Dir))
	createReplica(t, open(t, s.o.Dir)).requireHistory(1)
}

func TestSnapshotNotInManifestIsRemoved(t *testing.T) {
	r := filled(t)
	name := r.path(snapshotDir, "20.X.state")
	require.NoError(t, errors.Join(os.WriteFile(name, nil, 0o600), r.Close()))
	replay(t, open(t, r.o.Dir)).requireHistory(13)
	require.NoFileExists(t, name)
}

func TestRaftStoresItsTermUnderTermKey(t *testing.T) {
	s := open(t, t.TempDir())
	require.NoError(t, s.Create(identity, nil))
	c := raft.DefaultConfig()
	c.LocalID = "n"
	require.NoError(t, raft.BootstrapCluster(c, s, s, s.Snapshots(), nil, raft.Configuration{Servers: []raft.Server{{ID: "n", Address: "a:1"}}}))
	require.EqualValues(t, 1, s.Term())
}

func TestASnapshotDiscardsTheEntriesThatItContradicts(t *testing.T) {
	for term, want := range map[uint64]uint64{2: 9, 3: 0} {
		r := filled(t)
		require.NoError(t, r.receive(10, term))
		first, err := r.FirstIndex()
		require.NoError(t, err)
		require.Equal(t, want, first)
	}
}

func TestSupersededSnapshotIsReadableButNotSaved(t *testing.T) {
	r := filled(t)
	old, lineage := r.state.Snapshot(), r.lineage
	defer old.Release()
	require.NoError(t, r.receive(10, 2))
	require.ErrorIs(t, r.Save(r.sink(13, 2), old, lineage), errSuperseded)
	require.NoError(t, r.checkpoint())
	require.NoError(t, old.Write(io.Discard))
}

func TestSpaceIsReclaimedBetweenLiveJobs(t *testing.T) {
	t.Parallel()
	const jobs, size = 200, 256 << 10
	r := createReplica(t, open(t, t.TempDir()))
	var cancels []wire.Request
	for id := range uint64(jobs) {
		require.NoError(t, r.commit(command(r.index+1, submit(id, size), submit(jobs+id, 100))))
		cancels = append(cancels, wire.Cancel{ID: fmt.Sprint(id)})
	}
	require.NoError(t, r.checkpoint())
	require.Less(t, r.Snapshot().Size, int64(size))
	require.NoError(t, r.commit(command(r.index+1, cancels...)))
	require.NoError(t, r.checkpoint())
	diskUsage := func() (used int64) {
		_ = filepath.Walk(r.o.Dir, func(name string, info fs.FileInfo, err error) error {
			if err == nil && filepath.Ext(name) != ".log" { // skip write-ahead log files, which Pebble recycles
				used += info.Size()
			}
			return nil
		})
		return used
	}
	// Pebble rewrites one blob file at a time. The timeout applies to each step, so it catches only a standstill.
	for least, progress := diskUsage(), time.Now(); least >= jobs*size/10; time.Sleep(10 * time.Millisecond) {
		if used := diskUsage(); used < least {
			least, progress = used, time.Now()
		}
		require.Less(t, time.Since(progress), time.Minute, "%d bytes remain", least)
	}
	require.NoError(t, r.Close())
	r = replay(t, open(t, r.o.Dir))
	for id := range uint64(jobs) {
		want := submit(jobs+id, 100)
		require.Equal(t, want.Payload, r.state.Get(want.ID).Payload)
	}
}
