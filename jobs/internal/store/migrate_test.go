package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
)

// legacyDir creates a directory in format 1 or 2, with a snapshot at index 6 and the entries 4 to
// 13.
func legacyDir(t *testing.T, format int) string {
	dir := t.TempDir()
	snapshots, err := raft.NewFileSnapshotStore(dir, 1, io.Discard)
	require.NoError(t, err)
	to, err := snapshots.Create(1, 6, 2, raft.Configuration{}, 1, nil)
	require.NoError(t, err)
	require.NoError(t, errors.Join(expectedState(t, 6).Snapshot().Write(to), to.Close()))
	meta, err := os.ReadFile(filepath.Join(dir, snapshotDir, to.ID(), "meta.json"))
	require.NoError(t, err)

	db, err := bbolt.Open(filepath.Join(dir, "log"), 0o600, nil)
	require.NoError(t, err)
	defer db.Close()
	label := `{"cluster":"c","node":"n"}`
	require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
		entries, _ := tx.CreateBucket([]byte("logs"))
		values, _ := tx.CreateBucket([]byte("conf"))
		msgpack := new(codec.MsgpackHandle)
		msgpack.TimeNotBuiltin = true
		for index := uint64(4); index <= 13; index++ {
			var value []byte
			codec.NewEncoderBytes(&value, msgpack).MustEncode(entryAt(index))
			if format == 2 {
				value = appendSum(value)
			}
			require.NoError(t, entries.Put(encodeUint(index), value))
		}
		if format == 1 {
			return values.Put([]byte(termKey), encodeUint(7))
		}
		label = `{"format":2,"node":"n"}`
		term, _ := json.Marshal(encodeUint(7))
		return values.Put(manifestKey, appendSum(fmt.Appendf(nil,
			`{"cluster":"c","node":"n","admitted":true,"entries":10,"snapshot":%q,"snapshot_sum":%d,"values":{"CurrentTerm":%s}}`,
			to.ID(), xxhash.Sum64(meta), term)))
	}))
	require.NoError(t, os.WriteFile(filepath.Join(dir, nodeFile), []byte(label), 0o600))
	return dir
}

func TestFormat2CorruptionIsDetectedOrHarmless(t *testing.T) {
	t.Parallel()
	damageEachFile(t, legacyDir(t, 2))
}

func TestReadingAnOlderFormatDoesNotMigrateIt(t *testing.T) {
	dir := legacyDir(t, 1)
	before := files(t, dir)
	s, err := Open(Options{Dir: dir, ReadOnly: true})
	require.NoError(t, err)
	replay(t, s).requireHistory(13)
	require.NoError(t, s.Close())
	require.Equal(t, before, files(t, dir))
	require.NoDirExists(t, s.scratch)
}

// bbolt can only read real files, so the test copies the directory to the simulated disk. After
// each power cut, it copies the result back to a real directory.
func TestAPowerCutDuringMigrationLosesNothing(t *testing.T) {
	t.Parallel()
	for seed := range max(2, *effort) { // at least one seed for each legacy format
		dir, disk := legacyDir(t, 1+seed%2), vfs.NewCrashableMem()
		_, err := vfs.Clone(vfs.Default, disk, dir, dir, vfs.CloneSync)
		require.NoError(t, err)
		for parent := dir; parent != filepath.Dir(parent); parent = filepath.Dir(parent) {
			f, err := disk.OpenDir(filepath.Dir(parent))
			require.NoError(t, err)
			require.NoError(t, errors.Join(f.Sync(), f.Close()))
		}
		var outages []outage
		cut := powerCuts(disk, seed, max(4, 8 / *effort), new(atomic.Uint64), &outages)

		// In the worst case, the only unsynced change that survives is the rename over the old log.
		var worst *vfs.MemFS
		watched := errorfs.Wrap(cut, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind != errorfs.OpRename || filepath.Base(op.Path) != newMarkFile {
				return nil
			}
			worst = disk.CrashClone(vfs.CrashCloneCfg{})
			return worst.Rename(op.Path, filepath.Join(dir, markFile))
		}))
		require.NoError(t, openOn(t, watched, dir).Close())
		require.NotNil(t, worst)

		for _, o := range append(outages, outage{disk: worst}, outage{disk: disk}) {
			after := t.TempDir()
			_, err := vfs.Clone(o.disk, vfs.Default, dir, after)
			require.NoError(t, err)
			s := open(t, after)
			replay(t, s).requireHistory(13)
			require.EqualValues(t, 7, s.Term())
			require.Len(t, files(t, s.path(snapshotDir)), 1)
			require.NoError(t, s.Close())
		}
	}
}

func TestOlderPebbleFormatsAreUpgradedUnlessReadOnly(t *testing.T) {
	for format := firstPebbleFormat; format < Format; format++ {
		r := filled(t)
		require.NoError(t, r.Close())
		require.NoError(t, os.WriteFile(r.path(nodeFile), fmt.Appendf(nil, `{"format":%d,"node":"n"}`, format), 0o600))
		require.NoError(t, os.WriteFile(r.path(migratingFile), make([]byte, 100), 0o600)) // left over from an interrupted migration
		for i, want := range []int{format, Format, Format} {
			s, err := Open(Options{Dir: r.o.Dir, ReadOnly: i == 0})
			require.NoError(t, err)
			replay(t, s).requireHistory(13)
			l, err := s.readLabel()
			require.NoError(t, err)
			require.Equal(t, want, l.Format)
			require.NoError(t, s.Close())
		}
	}
}
