package node

import (
	"crypto/rand"
	"errors"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/internal/store"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// Summary describes the history in a stopped node's directory, including entries that were never
// acknowledged. Of two members, the one with the higher Term is more up to date. Index breaks a
// tie.
type Summary struct {
	Addr        string
	Members     []string
	Term, Index uint64    // of the last entry
	Time        time.Time // of the last entry, by its leader's clock
	Jobs        int
}

// Inspect verifies a stopped node's directory without changing it.
func Inspect(dir string) (Summary, error) {
	return offline(store.Options{Dir: dir, ReadOnly: true}, func(*store.Store, *queue.State, Summary) error { return nil })
}

// Backup writes a backup of a stopped node's directory without changing it. The backup lacks any
// entries that the cluster committed without this node.
func Backup(dir string, to io.Writer) (Summary, error) {
	return offline(store.Options{Dir: dir, ReadOnly: true}, func(_ *store.Store, state *queue.State, _ Summary) error {
		return state.Snapshot().WriteBackup(to)
	})
}

// Recover atomically makes a stopped node the only member of a new cluster, which refuses the old
// members. Whatever the old cluster acknowledged without this node is lost.
func Recover(dir string) (Summary, error) {
	return offline(store.Options{Dir: dir}, func(s *store.Store, state *queue.State, sum Summary) error {
		if sum.Addr == "" {
			return errors.New("this node is not a member in its own log: use jobd backup and --restore instead")
		}
		seed, err := fencedSeed(state, store.Seed{Addr: sum.Addr, Index: sum.Index + 1, Term: s.Term() + 1}, wallClock())
		if err != nil {
			return err
		}
		return s.Reset(rand.Text(), seed)
	})
}

func offline(o store.Options, use func(*store.Store, *queue.State, Summary) error) (Summary, error) {
	s, err := store.Open(o)
	if err != nil {
		return Summary{}, advise(o.Dir, err)
	}
	state, sum, err := replay(s)
	if err == nil {
		err = use(s, state, sum)
	}
	return sum, advise(o.Dir, errors.Join(err, s.Close()))
}

// replay applies the snapshot and the whole log.
func replay(s *store.Store) (_ *queue.State, sum Summary, err error) {
	m, meta := &machine{store: s, events: func([]wire.Event) {}}, s.Snapshot()
	if !m.load() {
		return nil, sum, errors.New("this directory holds no jobd history")
	}
	members := meta.Configuration
	for sum.Term, sum.Index = meta.Term, meta.Index; m.broken == nil; {
		var l raft.Log
		if err := s.GetLog(sum.Index+1, &l); errors.Is(err, raft.ErrLogNotFound) || err == nil && l.Term < sum.Term {
			break // the log ends here, or continues with stale entries from before an installed snapshot
		} else if err != nil {
			return nil, sum, err
		}
		sum.Term, sum.Index = l.Term, l.Index
		switch l.Type {
		case raft.LogCommand:
			m.Apply(&l)
		case raft.LogConfiguration:
			members = raft.DecodeConfiguration(l.Data)
		}
	}
	for _, member := range members.Servers {
		if string(member.ID) == s.Identity().Node {
			sum.Addr = string(member.Address)
		}
	}
	sum.Members = addresses(members.Servers)
	sum.Time = m.state.Time()
	sum.Jobs = m.state.Len()
	return m.state, sum, m.broken
}
