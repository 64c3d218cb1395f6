package node

import (
	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/internal/store"
)

// unknownCandidate is a placeholder candidate that matches no node's address.
const unknownCandidate = "\x00"

// voteStore hides the candidate of a vote that was stored before the node started, so that the node
// grants no further vote in that term. Raft repeats a stored vote without comparing logs, and
// earlier releases could store a new term together with the previous term's candidate. Only Raft's
// main loop uses a voteStore.
type voteStore struct {
	raft.StableStore
	voted bool // a vote has been stored since the node started
}

func (s *voteStore) Set(key, value []byte) error {
	err := s.StableStore.Set(key, value)
	s.voted = s.voted || err == nil && string(key) == store.VoteCandidateKey
	return err
}

func (s *voteStore) Get(key []byte) ([]byte, error) {
	if string(key) == store.VoteCandidateKey && !s.voted {
		return []byte(unknownCandidate), nil
	}
	return s.StableStore.Get(key)
}
