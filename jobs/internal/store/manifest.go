package store

import (
	"bytes"
	"encoding/binary"
	"maps"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"
)

// Identity identifies a node and its cluster, and records the node's progress in joining.
type Identity struct {
	Cluster  string `json:"cluster"`
	Node     string `json:"node"`
	Origin   string `json:"origin,omitempty"`   // digest of the backup that the cluster was restored from
	Founders int    `json:"founders,omitempty"` // intended size of a cluster that is still forming
	Admitted bool   `json:"admitted,omitempty"` // this node is, or once was, a member of the cluster
}

// manifest describes, together with the head record of the latest commit, everything that the
// directory must contain.
type manifest struct {
	Identity
	Snapshot    raft.SnapshotMeta `json:"snapshot"` // zero if there is none
	SnapshotSum uint64            `json:"snapshot_sum"`
	Imported    Lineage           `json:"imported"`
	Values      map[string][]byte `json:"values"` // Raft's term and vote
}

func (m *manifest) clone() *manifest {
	c := *m
	c.Values = map[string][]byte{}
	maps.Copy(c.Values, m.Values)
	return &c
}

const sumSize = 8

func appendSum(b []byte) []byte { return binary.BigEndian.AppendUint64(b, xxhash.Sum64(b)) }

func hasSum(b []byte) bool {
	n := len(b) - sumSize
	return n > 0 && xxhash.Sum64(b[:n]) == binary.BigEndian.Uint64(b[n:])
}

// Identity returns the node's identity, which is zero while the Store is Empty. It may be called at
// any time.
func (s *Store) Identity() Identity { return s.manifest.Load().Identity }

// UpdateIdentity changes the identity durably.
func (s *Store) UpdateIdentity(change func(*Identity)) error {
	return s.update(func(m *manifest, _ *bounds) { change(&m.Identity) })
}

// The keys under which Raft stores its term and its vote. Raft does not export them, so tests check
// these names against it.
const (
	termKey          = "CurrentTerm"
	voteTermKey      = "LastVoteTerm"
	VoteCandidateKey = "LastVoteCand"
)

// Set implements raft.StableStore. A vote's candidate is committed together with its term.
func (s *Store) Set(key, value []byte) error {
	defer s.pending.begin()()
	return s.update(func(m *manifest, _ *bounds) {
		m.Values[string(key)] = bytes.Clone(value)
		if string(key) != VoteCandidateKey {
			return
		}
		if term := s.voteTerm.Swap(0); term != 0 {
			m.Values[voteTermKey] = encodeUint(term)
		}
	})
}

// Get implements raft.StableStore.
func (s *Store) Get(key []byte) ([]byte, error) { return s.manifest.Load().Values[string(key)], nil }

// SetUint64 implements raft.StableStore. It buffers a vote's term until Raft sets the candidate,
// and Set then commits both. With two separate commits, a crash could leave the new term with the
// previous candidate.
func (s *Store) SetUint64(key []byte, n uint64) error {
	if string(key) == voteTermKey {
		s.voteTerm.Store(n)
		return s.Err()
	}
	return s.Set(key, encodeUint(n))
}

// GetUint64 implements raft.StableStore.
func (s *Store) GetUint64(key []byte) (uint64, error) {
	return decodeUint(s.manifest.Load().Values[string(key)]), nil
}

// Term returns the latest Raft term that the node has seen.
func (s *Store) Term() uint64 { return decodeUint(s.manifest.Load().Values[termKey]) }

func encodeUint(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

func decodeUint(b []byte) uint64 {
	if len(b) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64(b)
}
