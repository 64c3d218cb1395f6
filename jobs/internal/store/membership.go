package store

import (
	"slices"

	"github.com/hashicorp/raft"
)

// WasMember reports whether the snapshot or the log has a committed membership that lists the node.
// A membership entry counts as committed if its index is at most commit, or if a later membership
// entry follows it.
func (s *Store) WasMember(id raft.ServerID, commit uint64) bool {
	lists := func(c raft.Configuration) bool {
		return slices.ContainsFunc(c.Servers, func(m raft.Server) bool { return m.ID == id })
	}
	changes := s.log.membershipChanges()
	for i, index := range changes {
		var l raft.Log
		if committed := index <= commit || i+1 < len(changes); committed && s.GetLog(index, &l) == nil &&
			l.Type == raft.LogConfiguration && lists(raft.DecodeConfiguration(l.Data)) {
			return true
		}
	}
	return lists(s.Snapshot().Configuration)
}

func (x *entryIndex) membershipChanges() (indexes []uint64) {
	x.RLock()
	defer x.RUnlock()
	for i, e := range x.entries {
		if e.kind == raft.LogConfiguration {
			indexes = append(indexes, x.first+uint64(i))
		}
	}
	return indexes
}
