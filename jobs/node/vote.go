package node

import (
	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/internal/store"
)

// unknownCandidate equals no address.
const unknownCandidate = "\x00"

// voteStore hides the candidate of a vote from before this start, so that the node grants no further
// vote in that term. Raft repeats a stored vote without comparing logs, and earlier releases could
// leave a new term beside the previous candidate. Only Raft's main loop uses it.
type voteStore struct {
	raft.StableStore
	voted bool // since this start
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
