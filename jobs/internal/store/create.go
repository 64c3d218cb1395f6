package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// Format is the newest directory format.
const Format = 2

const (
	nodeFile     = "node"
	creatingFile = "node.new" // without nodeFile, it marks the other files as an unfinished creation
	sealingFile  = "node.tmp"
)

// label is the content of nodeFile. Format 1 has only Cluster and Node. Later formats omit Cluster,
// which makes a format 1 program refuse the directory.
type label struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster,omitempty"`
	Node    string `json:"node"`
}

// readLabel returns the zero value if there is no such file.
func (s *Store) readLabel() (l label, err error) {
	b, err := os.ReadFile(s.path(nodeFile))
	if errors.Is(err, os.ErrNotExist) {
		return l, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &l)
	}
	if l.Format > Format {
		return l, fmt.Errorf("%w: format %d, and this program reads 1 to %d", ErrNewerFormat, l.Format, Format)
	}
	if err == nil && (l.Node == "" || l.Format != Format && l.Cluster == "") {
		err = errors.New("it is incomplete")
	}
	if err != nil {
		return l, damaged(`the file "node" cannot be read`, err)
	}
	return l, nil
}

func (s *Store) prepareLabel(name, node string) error {
	f, err := os.Create(s.path(name))
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(f).Encode(label{Format: Format, Node: node}), f.Sync(), f.Close(), SyncDir(s.o.Dir))
}

func (s *Store) commitLabel(name string) error {
	if err := SyncDir(s.o.Dir); err != nil {
		return err
	}
	if err := os.Rename(s.path(name), s.path(nodeFile)); err != nil {
		return err
	}
	s.sealed.Store(true)
	return SyncDir(s.o.Dir)
}

// Seal declares the newest format, after which older programs refuse the directory.
func (s *Store) Seal() error {
	if s.sealed.Load() {
		return nil
	}
	err := s.prepareLabel(sealingFile, s.Identity().Node)
	if err == nil {
		err = s.commitLabel(sealingFile)
	}
	if err != nil {
		return s.failWrite(err)
	}
	return nil
}

// Seed is the first snapshot of a cluster whose only member is this node.
type Seed struct {
	Addr        string
	Index, Term uint64
	Write       func(io.Writer) error
}

// Create makes an Empty directory a node: a founder with a seed, or a joiner without one. After a
// crash the directory is complete or Empty.
func (s *Store) Create(id Identity, seed *Seed) (err error) {
	if err := s.prepareLabel(creatingFile, id.Node); err != nil {
		return err
	}
	for _, name := range []string{nodeFile, logFile, snapshotDir} {
		if err := os.RemoveAll(s.path(name)); err != nil {
			return err
		}
	}
	if s.db, err = openDatabase(s.path(logFile), false); err != nil {
		return err
	}
	if seed == nil {
		err = s.UpdateIdentity(func(to *Identity) { *to = id })
	} else {
		err = s.writeSeed(id, *seed)
	}
	if err != nil {
		return err
	}
	// The directory itself may be new. Its parent may be unreadable or on a read-only file system.
	_ = SyncDir(filepath.Join(s.o.Dir, ".."))
	return s.commitLabel(creatingFile)
}

// Reset atomically replaces the node's history with a seed, as the founder of a new cluster.
func (s *Store) Reset(cluster string, seed Seed) error {
	if err := s.Seal(); err != nil {
		return err
	}
	return s.writeSeed(Identity{Cluster: cluster, Node: s.Identity().Node, Admitted: true}, seed)
}

func (s *Store) writeSeed(id Identity, seed Seed) error {
	alone := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(id.Node), Address: raft.ServerAddress(seed.Addr)}}}
	to, err := s.newSink(seed.Index, seed.Term, alone, seed.Index)
	if err != nil {
		return err
	}
	if err := seed.Write(to); err != nil {
		return errors.Join(err, to.Cancel())
	}
	return to.commit(func(entries *bbolt.Bucket, m *manifest) error {
		m.Identity, m.Values[termKey] = id, encodeUint(seed.Term)
		return deleteRange(entries, m, 0, math.MaxUint64)
	})
}
