package store

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/fdengine/fullduplex/panics"
)

// legacy reads a directory of format 1 or 2: a bbolt file with MessagePack entries, and the files of
// raft.FileSnapshotStore. Format 2 adds a manifest, and a checksum after each entry.
type legacy struct {
	dir             string
	entries, values *bbolt.Bucket // nil if missing
	summed          bool          // every entry must have a checksum
	manifest        struct {
		Identity
		Entries     int               `json:"entries"`
		Snapshot    string            `json:"snapshot"`
		SnapshotSum uint64            `json:"snapshot_sum"` // checksum of the snapshot's meta.json
		Values      map[string][]byte `json:"values"`
	}
	meta struct {
		raft.SnapshotMeta
		CRC []byte
	}
}

// readLegacy opens a legacy directory and calls f, holding the lock that keeps older programs out
// of the log. It converts panics, and faults in the memory-mapped file, into errors.
func readLegacy(dir string, f func(*legacy) error) error {
	name := filepath.Join(dir, "log")
	if file, err := os.Stat(name); err != nil {
		return damaged("the log is missing", err)
	} else if file.Size() == 0 {
		return damagedLog(errors.New("the file is empty"))
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	err := panics.Catch("bbolt", func() error {
		db, err := bbolt.Open(name, 0o600, &bbolt.Options{ReadOnly: true, Timeout: lockTimeout})
		if errors.Is(err, bbolterrors.ErrTimeout) {
			return ErrLocked
		} else if err != nil {
			return damagedLog(err)
		}
		if err = damagedLog(verifyPages(name, db.Info().PageSize)); err == nil {
			err = db.View(func(tx *bbolt.Tx) error {
				return f(&legacy{dir: dir, entries: tx.Bucket([]byte("logs")), values: tx.Bucket([]byte("conf"))})
			})
		}
		return errors.Join(err, db.Close()) // not deferred: after a panic, bbolt may still hold its locks
	})
	if p, ok := errors.AsType[*panics.Error](err); ok {
		return damagedLog(fmt.Errorf("%v", p.Value))
	}
	return err
}

func (d *legacy) countEntries() int {
	if d.entries == nil {
		return 0
	}
	return d.entries.Stats().KeyN
}

// describe loads the manifest and the snapshot's metadata.
func (d *legacy) describe(l label) (err error) {
	d.summed = l.Format == 2
	switch {
	case d.entries == nil || d.values == nil:
		err = errors.New("a bucket is missing")
	case !d.summed:
		err = d.describeFormat1(l)
	default:
		err = errors.New("the manifest is missing or fails its checksum")
		if b := d.values.Get(manifestKey); hasSum(b) {
			err = json.Unmarshal(b[:len(b)-sumSize], &d.manifest)
		}
	}
	if err == nil && d.manifest.Node != l.Node {
		return errOtherNode
	}
	if err != nil || d.manifest.Snapshot == "" {
		return damagedLog(err)
	}
	return damaged("snapshot "+d.manifest.Snapshot, d.readMeta())
}

// describeFormat1 derives the manifest from the files of a format 1 directory. It ignores any
// stored manifest, because a format 1 program may have run since it was written.
func (d *legacy) describeFormat1(l label) error {
	all, err := os.ReadDir(filepath.Join(d.dir, snapshotDir))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	var newest raft.SnapshotMeta
	for _, e := range all { // choose by directory name alone, so that a damaged newest snapshot is not skipped
		named := raft.SnapshotMeta{ID: e.Name()}
		_, err := fmt.Sscanf(named.ID, "%d-%d-", &named.Term, &named.Index)
		if err == nil && !strings.HasSuffix(named.ID, ".tmp") && compareMeta(named, newest) >= 0 {
			newest = named
		}
	}
	m := &d.manifest
	m.Identity = Identity{Cluster: l.Cluster, Node: l.Node, Admitted: newest.ID != ""} // only members are sent a snapshot
	m.Entries = d.countEntries()
	m.Snapshot = newest.ID
	m.Values = map[string][]byte{}
	return d.values.ForEach(func(k, v []byte) error {
		if !bytes.Equal(k, manifestKey) {
			m.Values[string(k)] = bytes.Clone(v)
		}
		return nil
	})
}

func (d *legacy) readMeta() error {
	id := d.manifest.Snapshot
	b, err := os.ReadFile(filepath.Join(d.dir, snapshotDir, id, "meta.json"))
	if err != nil || d.summed && xxhash.Sum64(b) != d.manifest.SnapshotSum {
		return cmp.Or(err, errors.New("meta.json fails its checksum"))
	}
	err = json.Unmarshal(b, &d.meta)
	if err == nil && (d.meta.ID != id || !strings.HasPrefix(id, fmt.Sprintf("%d-%d-", d.meta.Term, d.meta.Index))) {
		err = errors.New("meta.json describes another snapshot")
	}
	return err
}

// readState verifies the snapshot's state, and then passes it to f.
func (d *legacy) readState(f func(io.Reader) error) error {
	file, err := os.Open(filepath.Join(d.dir, snapshotDir, d.meta.ID, "state.bin"))
	if err != nil {
		return damaged("snapshot "+d.meta.ID, err)
	}
	defer file.Close()
	crc := crc64.New(crc64.MakeTable(crc64.ECMA))
	size, err := io.Copy(crc, file)
	if err != nil || !bytes.Equal(crc.Sum(nil), d.meta.CRC) {
		return damaged("snapshot "+d.meta.ID, cmp.Or(err, errors.New("state.bin fails its checksum")))
	}
	return f(io.NewSectionReader(file, 0, size))
}

// eachEntry calls f for each entry after the snapshot. It verifies all entries, including earlier
// ones, and checks their count and that there is no gap.
func (d *legacy) eachEntry(f func(*raft.Log) error) error {
	msgpack := new(codec.MsgpackHandle)
	msgpack.TimeNotBuiltin = true
	next, count := d.meta.Index+1, 0
	err := d.entries.ForEach(func(key, value []byte) error {
		index := decodeUint(key)
		l := new(raft.Log)
		summed := hasSum(value)
		if index > next {
			return fmt.Errorf("entries %d to %d are in neither the log nor a snapshot", next, index-1)
		}
		decoder := codec.NewDecoderBytes(value, msgpack)
		if d.summed && !summed || decoder.Decode(l) != nil || l.Index != index || !summed && decoder.NumBytesRead() != len(value) {
			return fmt.Errorf("entry %d fails its checksum", index)
		}
		count++
		if index < next {
			return nil
		}
		next, l.Data = next+1, bytes.Clone(l.Data) // the data may point into the memory-mapped file
		return f(l)
	})
	if err == nil && count != d.manifest.Entries {
		err = fmt.Errorf("it has %d of %d entries", count, d.manifest.Entries)
	}
	return damagedLog(err)
}
