package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
)

// Format is the newest directory format. Formats after 3 use the same files as format 3, but their
// entries and snapshot may be of the cluster version with the same number.
const Format = 5

const firstPebbleFormat = 3

const (
	nodeFile      = "node"
	creatingFile  = "node.new" // if nodeFile is absent, this file means that creation is unfinished
	migratingFile = "node.tmp"
)

// label is the content of nodeFile, which identifies the directory's format and node. Format 1 has
// only Cluster and Node. Later formats omit Cluster, which makes a format 1 program refuse the
// directory.
type label struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster,omitempty"`
	Node    string `json:"node"`
}

// readLabel reads and validates nodeFile. It returns the zero label if the file does not exist.
func (s *Store) readLabel() (l label, err error) {
	b, err := s.readFile(nodeFile)
	if errors.Is(err, os.ErrNotExist) {
		return l, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &l)
	}
	if l.Format > Format {
		return l, fmt.Errorf("%w: format %d, and this program reads 1 to %d", ErrNewerFormat, l.Format, Format)
	}
	if err == nil && (l.Node == "" || l.Format < 2 && l.Cluster == "") {
		err = errors.New("it is incomplete")
	}
	if err != nil {
		return l, damaged(`the file "node" cannot be read`, err)
	}
	return l, nil
}

// commitLabel writes the mark file and then the label, which commits the directory as a node of the
// newest format. The label is written to the named temporary file and renamed.
func (s *Store) commitLabel(temporary string) error {
	if err := s.writeNewMark(); err != nil {
		return err
	}
	return s.writeLabel(temporary)
}

func (s *Store) writeLabel(temporary string) error {
	err := s.writeFile(temporary, func(w io.Writer) error {
		return json.NewEncoder(w).Encode(label{Format: Format, Node: s.Identity().Node})
	})
	if err != nil {
		return err
	}
	return s.o.FS.Rename(s.path(temporary), s.path(nodeFile))
}

// Seed is the first snapshot of a cluster whose only member is this node.
type Seed struct {
	Addr        string
	Index, Term uint64
	State       *queue.State // must use this Store as its storage
}

// beginCreation creates a new database in an Empty directory, unless it has already done so.
func (s *Store) beginCreation() error {
	if s.creating {
		return nil
	}
	if err := errors.Join(s.closeDatabase(), s.writeFile(creatingFile, writeBytes(nil))); err != nil {
		return err
	}
	if err := s.remove(nodeFile); err != nil {
		return err
	}
	s.creating = true
	if err := s.remove(markFile, databaseDir, snapshotDir); err != nil {
		return err
	}
	return s.openDatabase(create)
}

func (s *Store) abandonCreation() error {
	if err := s.remove(newMarkFile, databaseDir, snapshotDir); err != nil {
		return err
	}
	return s.remove(creatingFile)
}

// Stage verifies a backup and stores its payloads, for a [Seed]. The directory stays Empty.
func (s *Store) Stage(backup io.Reader) (*queue.State, error) {
	if err := s.beginCreation(); err != nil {
		return nil, err
	}
	state, lineage, err := s.importState(backup)
	if err != nil {
		return nil, err
	}
	return state, s.update(func(m *manifest, _ *bounds) { m.Imported = lineage })
}

// Create initializes an Empty directory as a node. With a seed the node founds a cluster, and
// without one it will join one. After a crash the directory is either complete or Empty.
func (s *Store) Create(id Identity, seed *Seed) (err error) {
	defer func() {
		if errors.Is(err, syscall.EIO) && !errors.Is(err, ErrWrite) {
			err = s.failWrite(err)
		}
	}()
	if err := s.beginCreation(); err != nil {
		return err
	}
	if seed == nil {
		err = s.update(func(m *manifest, _ *bounds) { m.Identity, m.Imported = id, 0 })
	} else {
		err = s.writeSeed(id, *seed)
	}
	if err != nil {
		return err
	}
	// Sync the parent, since the directory itself may be new. Ignore errors: the parent may be
	// unreadable or on a read-only file system.
	_ = s.syncDir("..")
	s.creating = false
	if err := s.commitLabel(creatingFile); err != nil {
		return err
	}
	return s.prepareWrites()
}

// Reset atomically replaces the node's history with a seed, as the founder of a new cluster.
func (s *Store) Reset(cluster string, seed Seed) error {
	return s.writeSeed(Identity{Cluster: cluster, Node: s.Identity().Node, Admitted: true}, seed)
}

func (s *Store) writeSeed(id Identity, seed Seed) error {
	alone := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(id.Node), Address: raft.ServerAddress(seed.Addr)}}}
	return s.install(newMeta(seed.Index, seed.Term, alone, seed.Index), seed.State, func(m *manifest, log *bounds) {
		m.Identity = id
		m.Values[termKey] = encodeUint(seed.Term)
		*log = bounds{}
	})
}
