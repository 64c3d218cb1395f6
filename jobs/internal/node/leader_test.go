package node

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/queue"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestOneBadLinkIsReportedAndDeposesNoLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		a := c.leader()
		term := a.Term()
		c.sever("b", "a", true)
		c.sever("a", "b", true)
		c.idle(severalElections)
		require.Equal(t, term, a.Term())
		c.submit("missed")
		for _, f := range a.Followers() {
			require.Equal(t, f.Addr == "c", f.Reachable)
			require.Equal(t, f.Addr == "c", f.Lag == 0)
		}
		require.Contains(t, c.log(), `"a member is unreachable" node=a member=b`)
		c.sever("a", "b", false)
		c.idle(2 * time.Second)
		require.Contains(t, c.log(), "healthy again")
	})
}

func TestADeadLeaderIsReplacedBeforeTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		time.Sleep(time.Second)
		c.kill("a")
		began := time.Now()
		c.leader()
		require.Less(t, time.Since(began), 500*time.Millisecond)
	})
}

func TestNonVoterDoesNotCountTowardReadQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		a := c.leader()
		c.open(Options{Addr: "d", Peers: []string{"a", "d"}})
		c.until(func() bool { return len(a.servers()) == 4 })
		c.sever("a", "b", true)
		c.sever("a", "c", true)
		read := a.Read(a.Term())
		require.NoError(t, read.Refused())
		require.Error(t, read.Do(func(*queue.State) {}))
	})
}

func TestALeaseSurvivesAnOutageAndThenExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.start("a")
		c.submit("j")
		_, err := c.leader().Apply(c.leader().Term(), wire.Lease{Queue: "q", Count: 1, For: time.Second}.Append(nil)).Wait()
		require.NoError(t, err)
		c.kill("a")
		time.Sleep(time.Hour)
		c.start("a")
		time.Sleep(9 * time.Second)
		require.Equal(t, wire.Running, c.job("j").State)
		time.Sleep(2 * time.Second)
		require.Equal(t, wire.Waiting, c.job("j").State)
	})
}

func TestAwaitReturnsWhenContextExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		r := c.leader().raft.Load()
		c.kill("b", "c")
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		began := time.Now()
		require.Error(t, await(ctx, r.Apply(nil, 0)))
		require.Error(t, await(ctx, r.VerifyLeader()))
		require.Equal(t, time.Millisecond, time.Since(began))
	})
}

func TestADiscardedSnapshotIsStillDue(t *testing.T) {
	m := &machine{state: queue.New(), logged: 17 << 20}
	_, err := m.Snapshot()
	require.NoError(t, err)
	require.True(t, m.due())
}

func TestNewerSnapshotStopsNodeWithUpgradeAdvice(t *testing.T) {
	n := newCluster(t).open(Options{Addr: "a"})
	require.Error(t, n.machine.Restore(io.NopCloser(strings.NewReader("*1\r\n$1\r\n9\r\n"))))
	require.ErrorContains(t, <-n.Failed(), "Keep this directory and upgrade jobd")
}

func TestLeaderStepsDownForFollowerWithHigherTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		a := c.leader()
		term := a.Term()
		for _, l := range []link{{"a", "b"}, {"b", "a"}, {"b", "c"}} {
			c.sever(l.from, l.to, true)
		}
		c.node("b").transport.Campaign()
		time.Sleep(time.Second)
		c.sever("a", "b", false)
		c.until(func() bool { return a.Term() != term })
	})
}
