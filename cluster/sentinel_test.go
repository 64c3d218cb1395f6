package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/pool"
)

// fakeSentinels simulates Sentinels with scripted replies. "a 5" reports master a:1 in epoch 5, and
// "a 5 down" also flags it as down. The other replies are "hang", "unknown" (no such master name)
// and "none" (no master yet). A Sentinel with an empty reply refuses connections.
type fakeSentinels struct {
	sync.Mutex
	replies map[string]string
	peers   []string // addresses of the other Sentinels, included in every reply
	asked   int
}

func (s *fakeSentinels) Ask(ctx context.Context, addr string) (cluster.Master, error) {
	s.Lock()
	reply, peers := s.replies[addr], s.peers
	s.asked++
	s.Unlock()
	m := cluster.Master{Sentinels: peers, Down: strings.HasSuffix(reply, " down")}
	switch reply {
	case "":
		return m, errRefused
	case "hang":
		<-ctx.Done()
		return m, ctx.Err()
	case "none":
		return m, cluster.ErrClusterNotReady
	case "unknown":
		return m, pool.Permanent(fmt.Errorf("no such master"))
	}
	_, err := fmt.Sscanf(reply, "%s %d", &m.Addr, &m.Epoch)
	m.Addr += ":1"
	return m, err
}

// setReplies sets the replies of the Sentinels s1:1, s2:1 and so on, in that order.
func (s *fakeSentinels) setReplies(replies ...string) {
	s.Lock()
	defer s.Unlock()
	s.replies = map[string]string{}
	for i, w := range replies {
		s.replies[fmt.Sprintf("s%d:1", i+1)] = w
	}
}

// withSentinel runs f in a synctest bubble with three Sentinels that agree on master a:1 in epoch
// 5. The find function forces a query and returns the address or the error text. The moved counter
// counts the calls of the SentinelOptions.Moved hook.
func withSentinel(t *testing.T, f func(t *testing.T, s *fakeSentinels, find func() string, moved *atomic.Int64)) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSentinels{}
		s.setReplies("a 5", "a 5", "a 5")
		var moved atomic.Int64
		finder := cluster.NewSentinel(cluster.SentinelOptions{
			Sentinels: []string{"s1:1", "s2:1", "s3:1"}, Ask: s.Ask, Moved: func(string) { moved.Add(1) },
		})
		find := func() string {
			found, err := finder.Find(t.Context(), true)
			if err != nil {
				require.Empty(t, found)
				return err.Error()
			}
			return found
		}
		require.Equal(t, "a:1", find())
		f(t, s, find, &moved)
		finder.Close()
		<-finder.Done()
		_, err := finder.Find(t.Context(), true)
		require.ErrorIs(t, err, cluster.ErrClosed)
	})
}

func TestSentinelPicksHighestEpoch(t *testing.T) {
	for name, tc := range map[string]struct{ replies, want string }{
		"all agree":                            {"b 6,b 6,b 6", "b:1"},
		"only one knows of the failover":       {"a 5 down,b 6,a 5 down", "b:1"},
		"two are unreachable":                  {",b 6,", "b:1"},
		"only one that was restarted answers":  {"old 4,,", "a:1"},
		"a partitioned majority is stale":      {"old 4,old 4,b 6", "b:1"},
		"disagreement: the majority first":     {"b 5,c 5,c 5", "c:1"},
		"disagreement: skip the failed master": {"b 5,a 5,", "b:1"},
		"all report the master down":           {"a 5 down,a 5 down,", "cluster not ready: Sentinels say that the master a:1 is down"},
		"one still reaches the master":         {"a 5 down,a 5 down,a 5", "a:1"},
		"no master yet":                        {"none,none,none", "s1:1: cluster not ready\ns2:1: cluster not ready\ns3:1: cluster not ready"},
		"an unknown address":                   {"? 6,? 6,", "s1:1: cluster not ready: the master's address is \"?:1\"\ns2:1: cluster not ready: the master's address is \"?:1\"\ns3:1: connection refused"},
		"one does not know the name":           {"unknown,,", "s2:1: connection refused\ns3:1: connection refused"},
		"no Sentinel knows the name":           {"unknown,unknown,unknown", "s1:1: no such master\ns2:1: no such master\ns3:1: no such master"},
		"one hangs, a majority answers":        {"hang,b 6,b 6", "b:1"},
	} {
		t.Run(name, func(t *testing.T) {
			withSentinel(t, func(t *testing.T, s *fakeSentinels, find func() string, _ *atomic.Int64) {
				s.setReplies(strings.Split(tc.replies, ",")...)
				began := time.Now()
				require.Equal(t, tc.want, find())
				require.Less(t, time.Since(began), 250*time.Millisecond)
			})
		})
	}
}

// The periodic poll detects a failover even if the +switch-master event was lost.
func TestSentinelPollDetectsMissedFailover(t *testing.T) {
	withSentinel(t, func(t *testing.T, s *fakeSentinels, _ func() string, moved *atomic.Int64) {
		time.Sleep(time.Minute)
		s.setReplies("b 6", "b 6", "b 6")
		require.Zero(t, moved.Load())
		time.Sleep(11 * time.Second)
		require.EqualValues(t, 1, moved.Load())
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, moved.Load())
	})
}

// A Sentinel's failover event makes the client look up the master promptly, because after a planned
// failover the old master accepts writes for some seconds and loses them. A refused subscription to
// those events causes no lookup.
func TestSentinelEventTriggersRefresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSentinels{}
		s.setReplies("a 5", "a 5", "")
		var moved, listened atomic.Int64
		events := make(chan error)
		finder := cluster.NewSentinel(cluster.SentinelOptions{
			Sentinels: []string{"s1:1", "s2:1", "s3:1"}, Ask: s.Ask, Moved: func(string) { moved.Add(1) },
			Listen: func(ctx context.Context, addr string) error {
				listened.Add(1)
				if addr == "s3:1" {
					panic("it gives no answers")
				}
				select {
				case err := <-events:
					return err
				case <-ctx.Done():
					return nil
				}
			},
		})
		defer func() { finder.Close(); <-finder.Done() }()
		_, err := finder.Find(t.Context(), false)
		require.NoError(t, err)
		time.Sleep(time.Second)
		s.setReplies("b 6", "a 5", "")
		events <- nil
		time.Sleep(400 * time.Millisecond)
		require.EqualValues(t, 1, moved.Load())
		require.EqualValues(t, 2, listened.Load(), "it listens again")
		found, err := finder.Find(t.Context(), false)
		require.NoError(t, err)
		require.Equal(t, "b:1", found, "the old one would still say that it is a master")

		count := func() int { s.Lock(); defer s.Unlock(); return s.asked }
		asked := count()
		go func() {
			for range 6 {
				events <- errRefused
			}
		}()
		time.Sleep(time.Minute)
		require.LessOrEqual(t, count()-asked, 3*8, "no more than every 10 s, or a little earlier")
		require.Greater(t, listened.Load(), int64(6), "it tries again with each round")
	})
}

// A lower epoch is accepted only after a majority has reported it for a minute. A restarted
// Sentinel must not lead clients to an old master, which would lose their writes, but Sentinels
// that were rebuilt from epoch 0 must be accepted eventually.
func TestSentinelDelaysLowerEpoch(t *testing.T) {
	withSentinel(t, func(t *testing.T, s *fakeSentinels, find func() string, moved *atomic.Int64) {
		s.setReplies("old 1", "", "")
		time.Sleep(5 * time.Minute)
		require.Equal(t, "a:1", find())
		s.setReplies("b 0", "b 0", "b 0")
		time.Sleep(50 * time.Second)
		require.Equal(t, "a:1", find())
		require.Zero(t, moved.Load())
		time.Sleep(20 * time.Second)
		require.EqualValues(t, 1, moved.Load())
		require.Equal(t, "b:1", find())
	})
}

func TestSentinelQueriesDiscoveredPeers(t *testing.T) {
	withSentinel(t, func(t *testing.T, s *fakeSentinels, find func() string, _ *atomic.Int64) {
		s.peers = []string{"s2:1", "s3:1", "s4:1", "s5:1", "?:1", "unreachable:1"}
		s.setReplies("a 5", "a 5", "a 5", "a 5", "a 5")
		find()
		find()
		s.setReplies("", "", "", "b 6", "b 6")
		require.Equal(t, "b:1", find())
		s.Lock()
		s.replies["s1:1"], s.replies["unreachable:1"] = "b 6", "hang"
		s.Unlock()
		find()
		began := time.Now()
		find()
		require.LessOrEqual(t, time.Since(began), 120*time.Millisecond, "one that never answered is not needed for a majority")
	})
}

func TestSentinelErrorIsPermanentIfUnanimous(t *testing.T) {
	for reply, permanent := range map[string]bool{"unknown": true, "": false, "none": false} {
		s := &fakeSentinels{}
		s.setReplies("unknown", reply)
		finder := cluster.NewSentinel(cluster.SentinelOptions{Sentinels: []string{"s1:1", "s2:1"}, Ask: s.Ask})
		_, err := finder.Find(t.Context(), true)
		require.Error(t, err)
		require.Equal(t, permanent, pool.IsPermanent(err), "%q", reply)
		finder.Close()
		<-finder.Done()
	}
}

// slowContext blocks the first caller of Deadline until resume is closed.
type slowContext struct {
	context.Context
	resume chan struct{}
}

func (c slowContext) Deadline() (time.Time, bool) {
	<-c.resume
	return c.Context.Deadline()
}

// A Find that is slow to collect its poll's result must not overwrite the cached result of a later
// poll.
func TestSlowFindDoesNotCacheOldMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSentinels{}
		s.setReplies("a 5")
		finder := cluster.NewSentinel(cluster.SentinelOptions{Sentinels: []string{"s1:1"}, Ask: s.Ask, Moved: func(string) {}})
		defer func() { finder.Close(); <-finder.Done() }()
		slow := slowContext{t.Context(), make(chan struct{})}
		go func() { _, _ = finder.Find(slow, true) }()
		time.Sleep(time.Second)
		s.setReplies("b 6")
		finder.Refresh()
		time.Sleep(time.Second)
		close(slow.resume)
		synctest.Wait()
		addr, err := finder.Find(t.Context(), false)
		require.NoError(t, err)
		require.Equal(t, "b:1", addr)
	})
}

// The only Sentinel that a new client reaches may have missed a failover, so those that it names count too.
func TestNewSentinelAsksThePeersOfAMinority(t *testing.T) {
	for _, configured := range [][]string{{"s1:1"}, {"s1:1", "s4:1"}} {
		synctest.Test(t, func(t *testing.T) {
			s := &fakeSentinels{peers: []string{"s2:1", "s3:1"}}
			s.setReplies("old 4", "new 5", "new 5")
			finder := cluster.NewSentinel(cluster.SentinelOptions{Sentinels: configured, Ask: s.Ask})
			defer finder.Close()

			addr, err := finder.Find(t.Context(), false)
			require.NoError(t, err)
			require.Equal(t, "new:1", addr)
		})
	}
}
