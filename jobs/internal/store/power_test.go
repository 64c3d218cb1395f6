package store

import (
	"errors"
	"flag"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

var effort = flag.Int("store.effort", 1, "scales the number of seeds and faults")

// outage holds the contents of a disk after a power cut, and the last index acknowledged before it.
type outage struct {
	disk  *vfs.MemFS
	acked uint64
}

// powerCuts wraps disk to simulate a power cut before one in n writes, on average, and appends each
// result to *to. A result has all synced data, and none, some or all of the unsynced data.
func powerCuts(disk *vfs.MemFS, seed, n int, acked *atomic.Uint64, to *[]outage) vfs.FS {
	var mu sync.Mutex
	rnd := rand.New(rand.NewPCG(uint64(seed), 1))
	return errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && rnd.IntN(n) == 0 {
			index := acked.Load()
			*to = append(*to, outage{disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * rnd.IntN(3), RNG: rnd}), index})
		}
		return nil
	}))
}

// work runs a fixed sequence of appends, checkpoints and snapshot installs, and stops at the first
// error. It stores the last acknowledged index in acked.
func (r *replica) work(acked *atomic.Uint64) (err error) {
	for step := 0; step < 12 && err == nil; step++ {
		acked.Store(r.index)
		switch step {
		case 3, 9:
			err = r.checkpoint()
		case 6:
			err = r.receive(r.index+3, 2)
		default:
			err = r.commit(entryAt(r.index + 1))
		}
	}
	acked.Store(r.index)
	return err
}

func TestAPowerCutLosesNoAcknowledgedJob(t *testing.T) {
	t.Parallel()
	for seed := range *effort {
		var acked atomic.Uint64
		var outages []outage
		disk := powerCuts(vfs.NewCrashableMem(), seed, max(4, 8 / *effort), &acked, &outages)
		r := createReplica(t, openOn(t, disk, "/"))
		require.NoError(t, r.work(&acked))
		require.NoError(t, r.Close())
		r = replay(t, openOn(t, disk, "/"))
		require.NoError(t, r.work(&acked))
		require.NoError(t, r.Close())

		require.NotEmpty(t, outages)
		for _, o := range outages {
			if s := openOn(t, o.disk, "/"); s.Empty() {
				r = createReplica(t, s)
				require.Zero(t, o.acked)
			} else {
				r = replay(t, s)
			}
			require.NoError(t, r.Reclaim())
			r.requireHistory(o.acked)
			require.NoError(t, r.Close())
		}
	}
}

func TestANewDirectorySurvivesAPowerCut(t *testing.T) {
	t.Parallel()
	disk := vfs.NewCrashableMem()
	require.NoError(t, disk.MkdirAll("/new", 0o700))
	createReplica(t, openOn(t, disk, "/new")).advance(3)

	after := disk.CrashClone(vfs.CrashCloneCfg{})
	require.NoError(t, after.MkdirAll("/new", 0o700)) // as a node does
	s := openOn(t, after, "/new")
	require.False(t, s.Empty())
	replay(t, s).requireHistory(3)
}

func TestAnAppendOfSeveralBatchesSurvivesAPowerCut(t *testing.T) {
	t.Parallel()
	disk := vfs.NewCrashableMem()
	r := createReplica(t, openOn(t, disk, "/"))
	require.NoError(t, r.StoreLogs([]*raft.Log{command(2, submit(2, batchBytes)), entryAt(3)}))

	last, err := openOn(t, disk.CrashClone(vfs.CrashCloneCfg{}), "/").LastIndex()
	require.NoError(t, err)
	require.EqualValues(t, 3, last)
}

// A node that is joining has no snapshot yet, and a copy of its files may omit the empty directory.
func TestARecreatedSnapshotDirectorySurvivesAPowerCut(t *testing.T) {
	t.Parallel()
	disk := vfs.NewCrashableMem()
	s := openOn(t, disk, "/")
	require.NoError(t, s.Create(identity, nil))
	require.NoError(t, s.SetUint64([]byte(termKey), 2))
	require.NoError(t, s.remove(snapshotDir))
	require.NoError(t, s.Close())

	r := &replica{Store: openOn(t, disk, "/"), t: t}
	require.NoError(t, r.receive(3, 2))
	replay(t, openOn(t, disk.CrashClone(vfs.CrashCloneCfg{}), "/")).requireHistory(3)
}

// The kernel may drop the data of a failed sync, and let the next sync succeed.
func TestAFailedSyncWithinALargeFileFailsItsWrite(t *testing.T) {
	t.Parallel()
	var failed atomic.Bool
	s := openOn(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		isSync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData
		if isSync && filepath.Base(op.Path) == "large" && !failed.Swap(true) {
			return syscall.EIO
		}
		return nil
	})), "/")
	require.ErrorIs(t, s.writeInSteps("large", writeBytes(make([]byte, syncInterval+1))), syscall.EIO)
}

// Pebble takes a damaged end of its write-ahead log for a torn write, so only the mark reveals it.
func TestASyncedMarkRevealsDamageAfterAPowerCut(t *testing.T) {
	t.Parallel()
	disk := vfs.NewCrashableMem()
	r := createReplica(t, openOn(t, disk, "/"))
	r.advance(3)
	r.SyncMark()

	after := disk.CrashClone(vfs.CrashCloneCfg{})
	names, err := after.List(r.path(databaseDir))
	require.NoError(t, err)
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, ".log") })
	wal, err := after.OpenReadWrite(r.path(databaseDir, slices.Max(names)), vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	info, err := wal.Stat()
	require.NoError(t, err)
	_, err = wal.WriteAt(make([]byte, 100), info.Size()-100)
	require.NoError(t, errors.Join(err, wal.Close()))

	s, err := Open(Options{Dir: "/", FS: after})
	if err == nil {
		defer s.Close()
	}
	require.ErrorIs(t, err, ErrDamaged)
}

// Pebble switches to a new manifest on every start. The store must open whichever unsynced
// directory entries survive a power cut during the switch.
func TestAPowerCutDuringAManifestSwitch(t *testing.T) {
	t.Parallel()
	disk := vfs.NewCrashableMem()
	r := createReplica(t, openOn(t, disk, "/"))
	r.advance(5)
	require.NoError(t, r.Close())

	var outages []*vfs.MemFS
	rnd := rand.New(rand.NewPCG(1, 1))
	watched := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpRemove && strings.Contains(op.Path, markerPrefix+"manifest") {
			for range 24 {
				outages = append(outages, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rnd}))
			}

			// In the worst case, the only unsynced change that survives is this removal.
			worst := disk.CrashClone(vfs.CrashCloneCfg{})
			outages = append(outages, worst)
			return worst.Remove(op.Path)
		}
		return nil
	}))
	require.NoError(t, openOn(t, watched, "/").Close())

	require.NotEmpty(t, outages)
	for _, disk := range outages {
		r := replay(t, openOn(t, disk, "/"))
		r.requireHistory(5)
		require.NoError(t, r.Close())
	}
}

// Only the file that marks a creation as unfinished tells its remains from a damaged directory. So
// their removal must be durable before that of the file can be.
func TestAPowerCutWhileARestoreIsAbandoned(t *testing.T) {
	t.Parallel()
	disk := vfs.NewCrashableMem()
	var worst *vfs.MemFS
	watched := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind != errorfs.OpRemoveAll || filepath.Base(op.Path) != creatingFile {
			return nil
		}
		worst = disk.CrashClone(vfs.CrashCloneCfg{})
		return worst.Remove(op.Path)
	}))

	s := openOn(t, watched, "/")
	_, err := s.Stage(strings.NewReader("no backup"))
	require.Error(t, err)
	require.NoError(t, s.Close())

	require.NotNil(t, worst)
	require.True(t, openOn(t, worst, "/").Empty())
}

func TestWritesFailAfterFirstWriteError(t *testing.T) {
	t.Parallel()
	for at := int64(1); ; at += int64(max(1, 6 / *effort)) {
		var acked atomic.Uint64
		var countdown atomic.Int64
		disk := vfs.NewCrashableMem()
		r := createReplica(t, openOn(t, errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpRemove && countdown.Add(-1) == 0 {
				return syscall.EIO
			}
			return nil
		})), "/"))
		countdown.Store(at)
		if r.work(&acked) == nil {
			require.Greater(t, at, int64(20))
			return
		}
		require.ErrorIs(t, r.StoreLog(entryAt(max(r.writer.head.Log.End, r.SnapshotIndex()+1))), ErrWrite, at)
		require.NoError(t, r.Close())
		r = replay(t, openOn(t, disk.CrashClone(vfs.CrashCloneCfg{}), "/"))
		r.requireHistory(acked.Load())
		require.NoError(t, r.Close())
	}
}
