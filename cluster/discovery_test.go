package cluster_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/dialctx"
	"github.com/fdengine/fullduplex/pool"
)

// The references call Find and Wait one at a time, without a deadline. This file has the other cases of
// what Masters, Sentinel and Refresher share.

// discovery is any of the three.
type discovery struct {
	find    func(ctx context.Context, failed bool) (primary string, err error)
	refresh func()
}

// askFunc returns the name of the primary, as the server at addr knows it, and the number of its election.
type askFunc func(ctx context.Context, addr string) (primary string, election uint64, err error)

// forEachDiscovery runs test in a bubble for each of the three. Its argument start creates one for the
// servers p:1 and q:1, without the optional callbacks.
func forEachDiscovery(t *testing.T, test func(t *testing.T, start func(askFunc) discovery)) {
	for name, start := range map[string]func(*testing.T, []string, askFunc) discovery{
		"Masters": startMasters, "Sentinel": startSentinel, "Refresher": startRefresher,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(time.Minute) }) // for the queries that were given up
				test(t, func(ask askFunc) discovery { return start(t, []string{"p:1", "q:1"}, ask) })
			})
		})
	}
}

func startMasters(t *testing.T, addrs []string, ask askFunc) discovery {
	m := cluster.NewMasters(cluster.MastersOptions{Addrs: addrs, Ask: func(ctx context.Context, addr string) (cluster.Role, error) {
		primary, term, err := ask(ctx, addr)
		return cluster.Role{Primary: addr == primary+":1", Master: primary + ":1", Term: term}, err
	}})
	t.Cleanup(func() { m.Close(); <-m.Done() })
	return discovery{m.Find, m.Refresh}
}

func startSentinel(t *testing.T, addrs []string, ask askFunc) discovery {
	s := cluster.NewSentinel(cluster.SentinelOptions{Sentinels: addrs, Ask: func(ctx context.Context, addr string) (cluster.Master, error) {
		primary, epoch, err := ask(ctx, addr)
		return cluster.Master{Addr: primary + ":1", Epoch: epoch}, err
	}})
	t.Cleanup(func() { s.Close(); <-s.Done() })
	return discovery{s.Find, s.Refresh}
}

func startRefresher(t *testing.T, addrs []string, ask askFunc) discovery {
	r := cluster.NewRefresher(cluster.RefresherOptions{Seeds: addrs, Ask: func(ctx context.Context, addr string) (cluster.Topology, error) {
		primary, _, err := ask(ctx, addr)
		return cachedTopology(map[string]string{"p": "p,q=0-16383", "q": "q,p=0-16383"}[primary]), err
	}})
	t.Cleanup(func() { r.Close(); <-r.Done() })

	find := func(ctx context.Context, _ bool) (string, error) {
		found, err := r.Wait(ctx)
		return masters(found, 0) + ":1", err
	}
	return discovery{find, func() { r.Refresh("") }}
}

func waitFor(t *testing.T, r *cluster.Refresher) cluster.Topology {
	t.Helper()
	found, err := r.Wait(t.Context())
	require.NoError(t, err)
	return found
}

// Refresh starts a poll. A caller that knows no primary yet joins it, but one whose primary has failed
// waits for the next, because the running one may be as stale.
func TestOnlyTheFirstFindJoinsARunningPoll(t *testing.T) {
	forEachDiscovery(t, func(t *testing.T, start func(askFunc) discovery) {
		var failovers, asked atomic.Uint64
		d := start(func(context.Context, string) (string, uint64, error) {
			n := failovers.Load()
			asked.Add(1)
			time.Sleep(time.Second)
			return []string{"p", "q"}[n], n, nil
		})

		for i, want := range []string{"p:1", "q:1"} {
			asked.Store(0)
			d.refresh()
			time.Sleep(500 * ms)
			require.EqualValues(t, 2, asked.Load())

			failovers.Store(uint64(i))
			found, err := d.find(t.Context(), true)
			require.NoError(t, err)
			require.Equal(t, want, found)
			require.EqualValues(t, 2+2*i, asked.Load())
		}
	})
}

// After a poll in which one server refused the login and the other was silent, a caller whose deadline
// would end first gets that refusal just before it. Any other caller waits for the new poll.
func TestRefusalReachesACallerBeforeItsDeadline(t *testing.T) {
	forEachDiscovery(t, func(t *testing.T, start func(askFunc) discovery) {
		d := start(func(ctx context.Context, addr string) (string, uint64, error) {
			if addr == "p:1" {
				return "", 0, wrongPassword
			}
			<-ctx.Done()
			return "", 0, ctx.Err()
		})
		requireRefusalAfter := func(ctx context.Context, want time.Duration) {
			t.Helper()
			began := time.Now()
			_, err := d.find(ctx, true)
			require.ErrorIs(t, err, errPassword)
			require.False(t, pool.IsPermanent(err))
			require.Equal(t, want, time.Since(began))
		}

		requireRefusalAfter(t.Context(), 300*ms)
		requireRefusalAfter(t.Context(), 2*time.Second)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		requireRefusalAfter(ctx, 900*ms)
	})
}

func TestSlowQueryIsCanceledWhenThePollEnds(t *testing.T) {
	forEachDiscovery(t, func(t *testing.T, start func(askFunc) discovery) {
		var running atomic.Int32
		d := start(func(ctx context.Context, addr string) (string, uint64, error) {
			running.Add(1)
			defer running.Add(-1)
			if addr == "q:1" {
				<-ctx.Done()
			}
			return "p", 0, ctx.Err()
		})

		_, err := d.find(t.Context(), true)
		require.NoError(t, err)
		synctest.Wait()
		require.Zero(t, running.Load())
	})
}

// If a query hangs in a TLS handshake, the poll's error says so, and so does the trace of a caller that
// gives up first.
func TestUnansweredTLSHandshakeIsExplained(t *testing.T) {
	const hint = "p:1 does not answer the TLS handshake"

	for _, timesOut := range []bool{false, true} {
		forEachDiscovery(t, func(t *testing.T, start func(askFunc) discovery) {
			d := start(func(ctx context.Context, addr string) (string, uint64, error) {
				if addr == "q:1" {
					return "", 0, errRefused
				}
				dialctx.TraceOf(ctx).Begin(addr)
				time.Sleep(time.Second)
				if !timesOut {
					time.Sleep(2 * time.Second)
				}
				return "", 0, context.DeadlineExceeded
			})

			traced, trace := dialctx.WithTrace(t.Context())
			ctx, cancel := context.WithTimeout(traced, 500*ms)
			defer cancel()
			_, err := d.find(ctx, true)
			require.ErrorContains(t, trace.Explain(err), hint)

			_, err = d.find(traced, true)
			require.Equal(t, 1, strings.Count(trace.Explain(err).Error(), hint), "%v", err)
		})
	}
}

// The error says of each server why it is not the primary, and names it once.
func TestMastersExplainsEachServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var nodes fakeServers
		m := cluster.NewMasters(cluster.MastersOptions{
			Addrs: []string{"a:1", "b:1", "c:1", "d:1", "e:1"},
			Ask: func(ctx context.Context, addr string) (cluster.Role, error) {
				if addr == "e:1" {
					return cluster.Role{}, failedHandshake(addr, errors.New("loading"))
				}
				return nodes.ask(ctx, addr)
			},
		})
		defer m.Close()
		nodes.set("a=master:8")
		_, err := m.Find(t.Context(), true)
		require.NoError(t, err)

		nodes.set("a=master:7 b=alone c=b")
		_, err = m.Find(t.Context(), true)
		require.EqualError(t, err, "cluster not ready: a:1 is a stale primary from term 7\nb:1 is not a primary\n"+
			"c:1 is a replica of b:1\nd:1: connection refused\ndial e:1: handshake: loading")
	})
}

// Sentinels that disagree are asked again within a second, and not only after 10 s.
func TestSentinelPollsSoonAfterADisagreement(t *testing.T) {
	withSentinel(t, func(t *testing.T, s *fakeSentinels, find func() string, moved *atomic.Int64) {
		s.setReplies("a 5", "a 5", "b 5")
		find()
		require.Zero(t, moved.Load())

		s.setReplies("b 5", "b 5", "b 5")
		time.Sleep(time.Second + 1)
		require.EqualValues(t, 1, moved.Load())
	})
}

func TestSentinelIsDoneOnlyAfterMovedReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sentinels fakeSentinels
		s := cluster.NewSentinel(cluster.SentinelOptions{Sentinels: []string{"s1:1"}, Ask: sentinels.Ask, Moved: func(string) { time.Sleep(time.Minute) }})
		for _, reply := range []string{"a 1", "b 2"} {
			time.Sleep(time.Second)
			sentinels.setReplies(reply)
			s.Refresh()
			synctest.Wait()
		}

		began := time.Now()
		s.Close()
		<-s.Done()
		require.Equal(t, time.Minute, time.Since(began))
	})
}

// The sample is random, so that a few nodes with a stale view cannot keep a client from the truth.
func TestRefresherSamplesEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked addrSet
		r := cluster.NewRefresher(cluster.RefresherOptions{Seeds: []string{"a:1"}, Ask: func(_ context.Context, addr string) (cluster.Topology, error) {
			asked.Store(addr, true)
			return cachedTopology("a,b,c,d=0"), nil
		}})
		defer r.Close()

		for range 16 { // a node is left out of all samples once in a billion runs
			waitFor(t, r)
		}
		require.Equal(t, 4, asked.take())
	})
}

// A slot that no shard has ever served stays unassigned when a shard is added.
func TestNewShardInheritsNoUnassignedSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var nodes fakeNodes
		r := cluster.NewRefresher(cluster.RefresherOptions{Seeds: []string{"a:1"}, Ask: nodes.Ask})
		defer r.Close()

		nodes.set(map[string]string{"a:1": "a=0"})
		waitFor(t, r)

		nodes.set(map[string]string{"a:1": "a=0 b=1"})
		require.Equal(t, "a b -", masters(waitFor(t, r), 0, 1, 2))
	})
}

// Map applies to the client's copy of an answer, so a topology that Ask returns twice is not mapped twice.
func TestRefresherLeavesTheAnswerUnchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		given := topology(partialView)
		r := cluster.NewRefresher(cluster.RefresherOptions{
			Seeds: []string{"s:1"},
			Ask:   func(context.Context, string) (cluster.Topology, error) { return given, nil },
			Map:   func(addr string) string { return "public-" + addr },
		})
		defer r.Close()

		require.Equal(t, []string{"public-a:1", "public-a2:1"}, waitFor(t, r).Shards()[0].Addrs())
		require.Equal(t, shardsOf(partialView), given.Shards())
	})
}

// A partitioned node keeps reporting the old master. The majority wins, whichever node is asked first.
func TestRefresherFollowsTheMajorityOfItsSample(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var nodes fakeNodes
		nodes.set(map[string]string{"a:1": "a,b,c=0", "b:1": "b,a,c=0", "c:1": "b,a,c=0"})
		r := cluster.NewRefresher(cluster.RefresherOptions{Seeds: []string{"b:1"}, Ask: nodes.Ask})
		defer r.Close()

		for range 16 {
			require.Equal(t, "b", masters(waitFor(t, r), 0))
		}
	})
}
