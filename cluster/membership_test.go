package cluster_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
)

func TestRefresherIgnoresForeignNode(t *testing.T) {
	const foreign = "x=0-16383"
	for name, tc := range map[string]struct {
		views map[string]string
		want  string
	}{
		"the others answer":       {map[string]string{"a:1": foreign, "a2:1": failoverView, "b:1": failoverView, "b2:1": failoverView}, "a2"},
		"one other answers":       {map[string]string{"a:1": foreign, "s:1": foreign, "b2:1": failoverView}, "a2"},
		"the others are down":     {map[string]string{"a:1": foreign}, "a"},
		"the others are halted":   {map[string]string{"s:1": foreign, "a:1": foreign, "a2:1": "hang", "b:1": "hang", "b2:1": "hang"}, "a"},
		"the cluster was rebuilt": {sameView(foreign, ""), "x"},
	} {
		t.Run(name, func(t *testing.T) {
			withRefresher(t, cluster.RefresherOptions{}, func(t *testing.T, n *fakeNodes, r *cluster.Refresher) {
				n.set(tc.views)
				for range 20 {
					r.Refresh("a:1")
					time.Sleep(time.Second)
				}
				require.Equal(t, tc.want, masters(r.Topology(), 0))
			})
		})
	}
}

// The configured address is not in the topology, so its answer can outvote that of a known replica. Both
// answers are partial, which keeps the old topology in use.
func TestRefresherAsksEveryAddressOnlyAfterAPollWithoutAKnownNode(t *testing.T) {
	withoutIDs := cluster.NewTopology([]cluster.Shard{{Nodes: []cluster.Node{{Addr: "y:1"}}, Slots: []cluster.Range{{Last: 100}}}})
	const sample, everyAddress = 3, 5
	for name, tc := range map[string]struct {
		atSeed  cluster.Topology
		first   string
		queries int
	}{
		"the known node answers first": {withoutIDs, "b2:1", sample},
		"the known node answers last":  {withoutIDs, "s:1", sample},
		"the known node is outvoted":   {topology("y=0-100"), "b2:1", everyAddress},
	} {
		t.Run(name, func(t *testing.T) {
			n := &fakeNodes{views: map[string]string{"s:1": fullView}}
			var split atomic.Bool
			ask := func(ctx context.Context, addr string) (cluster.Topology, error) {
				if addr == "s:1" && split.Load() {
					return tc.atSeed, nil
				}
				return n.Ask(ctx, addr)
			}
			synctest.Test(t, func(t *testing.T) {
				r := cluster.NewRefresher(cluster.RefresherOptions{Seeds: []string{"s:1"}, Ask: ask})
				defer r.Close()
				_, err := r.Wait(t.Context())
				require.NoError(t, err)

				split.Store(true)
				n.set(map[string]string{"a2:1": "x,b2=0-100", "b2:1": "x,b2=0-100"})
				r.Refresh(tc.first)
				time.Sleep(500 * time.Millisecond) // one poll, but not its retry
				require.Equal(t, topology(fullView), r.Topology())

				split.Store(false)
				n.set(sameView(fullView, ""))
				_, err = r.Wait(t.Context())
				require.NoError(t, err)
				synctest.Wait()
				require.Len(t, n.seen(), tc.queries)
			})
		})
	}
}

// A Sentinel of another deployment is ignored even if its epoch is higher. Many deployments use the
// same master name, and their epochs are unrelated.
func TestSentinelIgnoresForeignDeployment(t *testing.T) {
	for _, fromStart := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var reused, down atomic.Bool
			reused.Store(fromStart)
			ours := []string{"s1:1", "s2:1", "s3:1"}
			finder := cluster.NewSentinel(cluster.SentinelOptions{Sentinels: ours, Ask: func(_ context.Context, addr string) (cluster.Master, error) {
				switch {
				case addr == "s1:1" && reused.Load(), addr[0] == 'x':
					return cluster.Master{Addr: "other:1", Epoch: 99, Sentinels: []string{"x2:1", "x3:1"}}, nil
				case down.Load():
					return cluster.Master{}, errRefused
				}
				return cluster.Master{Addr: "a:1", Epoch: 5, Sentinels: ours}, nil
			}})
			defer finder.Close()
			for range 3 {
				addr, err := finder.Find(t.Context(), true)
				require.NoError(t, err)
				require.Equal(t, "a:1", addr)
				reused.Store(true)
			}
			down.Store(true)
			_, err := finder.Find(t.Context(), true)
			require.ErrorIs(t, err, errRefused)
		})
	}
}

// The client picks the cluster that most configured addresses belong to, even if a node of another
// cluster answers first and covers all slots.
func TestSeedsOutvoteForeignNodeAtStartup(t *testing.T) {
	for _, seeds := range [][]string{{"a:1", "b:1", "b2:1"}, {"a:1", "b:1"}, {"a:1", "d:1", "e:1", "f:1", "b:1", "b2:1"}} {
		synctest.Test(t, func(t *testing.T) {
			n := &fakeNodes{views: map[string]string{"a:1": "x=0-16383", "b:1": fullView, "b2:1": fullView}}
			r := cluster.NewRefresher(cluster.RefresherOptions{Seeds: seeds, Ask: func(ctx context.Context, addr string) (cluster.Topology, error) {
				if addr != "a:1" {
					time.Sleep(time.Second)
				}
				return n.Ask(ctx, addr)
			}})
			defer r.Close()
			got, err := r.Wait(t.Context())
			require.NoError(t, err)
			require.Equal(t, "b", masters(got, 9000), seeds)
		})
	}
}
