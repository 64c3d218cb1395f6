package node

import (
	"bytes"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/peer"
	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/internal/store"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// severalElections is enough time for several elections.
const severalElections = 10 * time.Second

// If a wiped node voted under its previous identity, it could elect a follower that lacks
// acknowledged jobs.
func TestAWipedNodeDoesNotElectALaggingOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		c.kill("c")
		c.submit("acknowledged")
		c.kill("b")
		c.wipe("a")
		c.start("a", "c")
		time.Sleep(severalElections)
		require.ErrorContains(t, c.node("a").Ready(), "cannot vote")
		require.ErrorContains(t, c.node("c").Ready(), "no leader")
		c.start("b")
		c.ready("a", "b", "c")
		require.NotNil(t, c.job("acknowledged"))
	})
}

func TestReplacementDoesNotVoteBeforeAdmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		old := c.node("b").id()
		c.wipe("b")
		c.sever("a", "b", true)
		c.start("b")
		c.until(func() bool { return c.node("b").raft.Load() != nil })
		for _, target := range []string{string(old), ""} { // a version 1 node sends no target id
			require.ErrorIs(t, c.node("c").client().Call(t.Context(), "b", peer.Log, "c", target), wire.Conflict)
		}
		c.kill("a")
		time.Sleep(severalElections)
		require.Zero(t, c.node("c").Term())
	})
}

func TestWipedNodeWithoutPeersRejoinsWhenContacted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		c.wipe("a")
		n := c.open(Options{Addr: "a", FoundAfter: time.Second})
		c.ready("a")
		require.Len(t, n.Nodes(), 3)
		c.until(func() bool { return strings.Contains(c.log(), "--peers differs") })
	})
}

func TestFoundingNodeNeedsMajorityToServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		c.sever("b", "a", true)
		c.sever("c", "a", true)
		c.start("a", "b", "c")
		time.Sleep(severalElections)
		require.ErrorContains(t, c.node("a").Ready(), "1 of 3 founding peers")
		c.sever("b", "a", false)
		c.submit("on a majority")
	})
}

func TestJoinerCrashBeforeCatchUpKeepsQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b")
		a := c.open(Options{Addr: "a"})
		c.submit("before")
		c.start("b")
		c.until(func() bool { return len(a.servers()) == 2 })
		c.kill("b")
		time.Sleep(severalElections)
		require.Equal(t, []string{"a"}, a.Nodes())
		c.kill("a")
		c.start("a")
		c.submit("after")
	})
}

func TestAVoterThatMissedAPromotionElectsThePromotedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		c.kill("c")
		c.open(Options{Addr: "d", Peers: []string{"a", "d"}})
		c.ready("d")
		require.NoError(t, c.leader().remove(t.Context(), c.node("b").id()))
		c.submit("acknowledged")
		c.kill("a", "b")
		c.start("c")
		require.NotNil(t, c.job("acknowledged"))
	})
}

func TestRemovalKeepsAQuorumAndIsFinal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		dead := c.node("c").id()
		c.kill("c")
		require.ErrorContains(t, c.leader().remove(t.Context(), c.node("b").id()), "no quorum")
		require.NoError(t, c.leader().remove(t.Context(), dead))
		require.NoError(t, c.leader().remove(t.Context(), dead), "a retry")
		c.start("c")
		require.ErrorIs(t, <-c.node("c").Failed(), errRemoved)
		require.ElementsMatch(t, []string{"a", "b"}, c.leader().Nodes())
	})
}

func TestAMemberMovesToANewAddressWithItsDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		c.kill("c")
		c.dirs["d"], c.peers = c.dirs["c"], []string{"a", "b", "d"}
		c.start("d")
		c.ready("d")
		require.ElementsMatch(t, c.peers, c.leader().Nodes())
	})
}

func TestABackupIsRestoredFromAnyPeerOrRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backup := func(requests []byte) *bytes.Buffer {
			s, b := queue.New(), new(bytes.Buffer)
			_, err := s.Apply(nil, append(queue.AppendEntry(nil, time.Now()), requests...))
			require.NoError(t, err)
			require.NoError(t, s.Snapshot().WriteBackup(b))
			return b
		}
		c := newCluster(t, "a", "b", "c")
		c.start("a", "c")
		c.open(Options{Addr: "b", Peers: c.peers, Backup: backup(submit)})
		require.NotNil(t, c.job("a"))
		c.wipe("c")
		n := c.open(Options{Addr: "c", Peers: c.peers, Backup: backup(nil)})
		require.ErrorContains(t, <-n.Failed(), "the backup was not restored")
	})
}

func TestAFollowerThatCannotDialIsNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		c.kill("b")
		c.sever("b", "a", true)
		c.start("b")
		time.Sleep(severalElections)
		require.ErrorContains(t, c.node("b").Ready(), "cannot connect to its leader")
		c.sever("b", "a", false)
		c.ready("b")
	})
}

// A crowd of TLS clients delays a new connection to the leader for as long as those clients wait. A
// node waits longer, whether it has restarted or is new.
func TestNodeBecomesReadyBehindACrowdAtTheLeader(t *testing.T) {
	for _, empty := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := startThree(t)
			c.kill("b")
			if empty {
				c.wipe("b")
			}

			var delay atomic.Int64
			delay.Store(int64(2500 * time.Millisecond))
			c.tap(func(l link, conn net.Conn) net.Conn {
				if l == (link{"b", "a"}) {
					return laggingConn{conn, &delay}
				}
				return conn
			})
			c.start("b")
			c.ready("b")
		})
	}
}

func TestRecoveredClusterAdmitsEmptyNodeButNotOldMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		c.kill("c")
		c.wipe("b")
		c.start("b") // node a still considers itself the leader
		c.until(func() bool { return c.node("b").raft.Load() != nil })
		c.kill("a", "b")
		_, err := Recover(c.dirs["a"])
		require.NoError(t, err)
		c.start("a", "b", "c")
		c.idle(severalElections)
		c.ready("a", "b")
		require.ErrorContains(t, c.node("c").Ready(), "this directory is obsolete")
	})
}

// The one peer that does not answer may hold the only copy of the jobs.
func TestEmptyNodesFoundNoClusterWhileAPeerIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b", "c")
		c.start("a", "b")
		time.Sleep(severalElections)
		require.ErrorContains(t, c.node("a").Ready(), "needs an answer from every peer")
		require.True(t, c.node("a").store.Empty())
	})
}

// Earlier releases kept the entries that an installed snapshot contradicts. They were never committed.
func TestOfflineReplayIgnoresStaleEntriesAfterTheSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a")
		c.start("a")
		c.submit("acknowledged")
		n := c.leader()
		require.True(t, n.save())
		snapshot := n.store.Snapshot()
		c.kill("a")

		stale := &raft.Log{Index: snapshot.Index + 1, Term: snapshot.Term - 1}
		stale.Data = sizedSubmit(0, 10).Append(queue.AppendEntry(appendTerm(nil, stale.Term), time.Now()))
		s, err := store.Open(store.Options{Dir: c.dirs["a"]})
		require.NoError(t, err)
		require.NoError(t, errors.Join(s.StoreLog(stale), s.Close()))

		sum, err := Inspect(c.dirs["a"])
		require.NoError(t, err)
		require.Equal(t, 1, sum.Jobs)
		require.Equal(t, snapshot.Term, sum.Term)
	})
}
