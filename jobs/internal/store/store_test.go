package store

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func open(t *testing.T, dir string) *Store {
	s, err := Open(Options{Dir: dir})
	require.NoError(t, err)
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func seed(index uint64, err error) *Seed {
	return &Seed{Addr: "a:1", Index: index, Term: index, Write: func(w io.Writer) error {
		_, _ = fmt.Fprint(w, "state ", index)
		return err
	}}
}

// filled has a snapshot and entries on branch, leaf and overflow pages.
func filled(t *testing.T) *Store {
	s := open(t, t.TempDir())
	require.NoError(t, s.Create(Identity{Cluster: "c", Node: "n"}, seed(1, nil)))
	for i := range 12 {
		require.NoError(t, s.StoreLog(&raft.Log{Index: uint64(i + 2), Term: 2, Data: bytes.Repeat([]byte{byte(i)}, 20*i*i)}))
	}
	return s
}

// content is everything that Raft can read.
func content(t *testing.T, s *Store) string {
	all, err := s.Snapshots().List()
	require.NoError(t, err)
	meta, state, err := s.Snapshots().Open(all[0].ID)
	require.NoError(t, err)
	defer state.Close()
	b, err := io.ReadAll(state)
	require.NoError(t, err)
	last, err := s.LastIndex()
	require.NoError(t, err)
	for i := meta.Index + 1; i <= last; i++ {
		var l raft.Log
		require.NoError(t, s.GetLog(i, &l))
		b = append(fmt.Append(b, l.Index, l.Term, l.Type), l.Data...)
	}
	return fmt.Sprint(s.Identity(), s.Term(), *meta, string(b))
}

func files(t *testing.T, dir string) map[string][]byte {
	all := map[string][]byte{}
	require.NoError(t, filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			all[name], err = os.ReadFile(name)
		}
		return err
	}))
	return all
}

func TestDamageIsRefusedOrChangesNothing(t *testing.T) {
	s := filled(t)
	dir, want := s.o.Dir, content(t, s)
	require.NoError(t, s.Close())
	rnd, all := rand.New(rand.NewPCG(1, 2)), files(t, dir)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		whole := all[name]
		require.NoError(t, os.Remove(name))
		_, err := Open(Options{Dir: dir})
		require.ErrorIs(t, err, ErrDamaged, "without %s", name)
		for round := range min(len(whole), 1500) {
			b, at := bytes.Clone(whole), rnd.IntN(len(whole))
			switch round % 10 {
			case 0:
				b = b[:min(at, round*100)]
			case 1:
				clear(b[at:min(len(b), at+512)])
			case 2, 3:
				b[at] ^= 1 << rnd.IntN(8)
			default: // page headers and element tables
				b[at/4096*4096+at%4096%96] ^= 1 << rnd.IntN(8)
			}
			require.NoError(t, os.WriteFile(name, b, 0o600))
			if s, err := Open(Options{Dir: dir}); err == nil {
				require.Equal(t, want, content(t, s), "%s, round %d", name, round)
				require.NoError(t, s.Close())
			} else {
				require.True(t, errors.Is(err, ErrDamaged) || errors.Is(err, ErrNewerFormat), err)
				require.Equal(t, b, files(t, dir)[name])
			}
			require.NoError(t, os.Remove(name))
		}
		require.NoError(t, os.WriteFile(name, whole, 0o600))
	}
}

func TestRandomAppendsAndTruncationsAlwaysReopen(t *testing.T) {
	s, rnd := filled(t), rand.New(rand.NewPCG(3, 4))
	first, last := uint64(1), uint64(13) // first is in the snapshot
	for range 100 {
		switch at := first + 1 + rnd.Uint64N(last-first+1); {
		case at > last || rnd.IntN(2) == 0:
			var batch []*raft.Log
			for range 1 + rnd.IntN(300) {
				last++
				batch = append(batch, &raft.Log{Index: last, Data: make([]byte, rnd.IntN(1<<rnd.IntN(14)))})
			}
			require.NoError(t, s.StoreLogs(batch))
		case rnd.IntN(2) == 0:
			require.NoError(t, s.DeleteRange(at, last))
			last = at - 1
		default:
			to, err := s.Snapshots().Create(1, at, 2, raft.Configuration{}, 1, nil)
			require.NoError(t, err)
			require.NoError(t, to.Close())
			require.NoError(t, s.DeleteRange(first, at))
			first = at
		}
		require.NoError(t, s.Close())
		s = open(t, s.o.Dir)
		require.EqualValues(t, last-first, s.manifest.Load().Entries)
	}
}

func TestDamageWhileOpenFailsEveryLaterWrite(t *testing.T) {
	for _, damage := range []func(string) error{os.Remove, func(name string) error { return os.Truncate(name, 0) }} {
		s := filled(t)
		var reported []error
		s.o.OnFailure = func(err error) { reported = append(reported, err) }
		require.NoError(t, damage(s.path(logFile)))
		require.ErrorIs(t, s.StoreLog(&raft.Log{Index: 14}), ErrDamaged)
		require.ErrorIs(t, s.SetUint64([]byte(termKey), 9), ErrDamaged)
		require.Len(t, reported, 1)
	}
}

func TestAnInterruptedCreationIsEmpty(t *testing.T) {
	s := open(t, t.TempDir())
	require.Error(t, s.Create(Identity{Cluster: "c", Node: "n"}, seed(1, io.ErrShortWrite)))
	require.NoError(t, s.Close())
	s = open(t, s.o.Dir)
	require.True(t, s.Empty())
	require.NoError(t, s.Create(Identity{Cluster: "c", Node: "n"}, seed(1, nil)))
	require.Len(t, files(t, s.o.Dir), 4)
}

func TestASnapshotThatTheManifestDoesNotNameIsRemoved(t *testing.T) {
	s := filled(t)
	want := content(t, s)
	to, err := s.newSink(20, 20, raft.Configuration{}, 20)
	require.NoError(t, err)
	require.NoError(t, to.SnapshotSink.Close())
	require.NoError(t, s.Close())
	require.Equal(t, want, content(t, open(t, s.o.Dir)))
	require.Len(t, files(t, s.o.Dir), 4)
}

func TestRaftStoresItsTermUnderTermKey(t *testing.T) {
	s := open(t, t.TempDir())
	require.NoError(t, s.Create(Identity{Cluster: "c", Node: "n"}, nil))
	c := raft.DefaultConfig()
	c.LocalID = "n"
	require.NoError(t, raft.BootstrapCluster(c, s, s, s.Snapshots(), nil, raft.Configuration{Servers: []raft.Server{{ID: "n", Address: "a:1"}}}))
	require.EqualValues(t, 1, s.Term())
}

func TestASnapshotDiscardsTheEntriesThatItContradicts(t *testing.T) {
	for term, want := range map[uint64]uint64{2: 2, 3: 11} {
		s := filled(t)
		to, err := s.Snapshots().Create(1, 10, term, raft.Configuration{}, 1, nil)
		require.NoError(t, err)
		require.NoError(t, to.Close())
		first, err := s.FirstIndex()
		require.NoError(t, err)
		require.Equal(t, want, first)
	}
}
