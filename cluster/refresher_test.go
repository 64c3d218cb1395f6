package cluster_test

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
)

var errRefused = errors.New("connection refused")

// fakeNodes simulates cluster nodes. views maps each address to the topology that the node reports.
// A node without a view refuses connections, and one whose view is "hang" never replies.
type fakeNodes struct {
	sync.Mutex
	views map[string]string
	asked []string
}

func (n *fakeNodes) Ask(ctx context.Context, addr string) (cluster.Topology, error) {
	n.Lock()
	view, ok := n.views[addr]
	n.asked = append(n.asked, addr)
	n.Unlock()
	if view == "hang" {
		<-ctx.Done()
		return cluster.Topology{}, ctx.Err()
	}
	if !ok {
		return cluster.Topology{}, errRefused
	}
	return cachedTopology(view), nil
}

func (n *fakeNodes) set(views map[string]string) {
	n.Lock()
	defer n.Unlock()
	n.views, n.asked = views, nil
}

func (n *fakeNodes) seen() []string {
	n.Lock()
	defer n.Unlock()
	return n.asked
}

var topologies sync.Map // by rows

// cachedTopology is topology for servers that are asked often. A Topology is immutable, and slow to
// build under the race detector.
func cachedTopology(rows string) cluster.Topology {
	cached, ok := topologies.Load(rows)
	if !ok {
		cached, _ = topologies.LoadOrStore(rows, topology(rows))
	}
	return cached.(cluster.Topology)
}

// withRefresher runs f in a synctest bubble, with a Refresher that has already loaded the complete
// topology (fullView) from its configured address, "s:1".
func withRefresher(t *testing.T, o cluster.RefresherOptions, f func(t *testing.T, n *fakeNodes, r *cluster.Refresher)) {
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNodes{views: map[string]string{"s:1": fullView}}
		o.Seeds = []string{"s:1"}
		if o.Ask == nil {
			o.Ask = n.Ask
		}
		r := cluster.NewRefresher(o)
		synctest.Wait()
		require.Empty(t, n.seen(), "nothing is asked before there is a reason")
		got, err := r.Wait(t.Context())
		require.NoError(t, err)
		require.Equal(t, topology(fullView), got)
		time.Sleep(time.Second)
		f(t, n, r)
		r.Close()
		<-r.Done()
		_, err = r.Wait(t.Context())
		require.ErrorIs(t, err, cluster.ErrClosed)
	})
}

// sameView returns a map from node address to reported topology, for fakeNodes. The nodes a, a2, b
// and b2 all report the topology given as view. The node at the address given as dead is left out,
// so it refuses connections.
func sameView(view, dead string) map[string]string {
	views := map[string]string{"a:1": view, "a2:1": view, "b:1": view, "b2:1": view}
	delete(views, dead)
	return views
}

// Wait reloads the topology promptly, so that a client does not keep dialing a dead master until
// the next periodic reload.
func TestRefresherWaitFindsNewMasterPromptly(t *testing.T) {
	var order []string
	o := cluster.RefresherOptions{Changed: func(old, next cluster.Topology) {
		order = append(order, masters(old, 0)+" to "+masters(next, 0))
	}}
	withRefresher(t, o, func(t *testing.T, n *fakeNodes, r *cluster.Refresher) {
		n.set(sameView(failoverView, "a:1"))
		began := time.Now()
		var all sync.WaitGroup
		for range 100 {
			all.Go(func() {
				got, err := r.Wait(t.Context())
				require.NoError(t, err)
				require.Equal(t, "a2 b", masters(got, 0, 9000))
			})
		}
		all.Wait()
		require.Less(t, time.Since(began), 250*time.Millisecond)
		require.LessOrEqual(t, len(n.seen()), 3, "all who wait share the answers")
		require.Equal(t, []string{"- to a", "a to a2"}, order)
	})
}

// A complete answer from the target of a redirect is used alone, so that stale answers from other
// nodes cannot undo the redirect.
func TestRefresherTrustsRedirectTarget(t *testing.T) {
	withRefresher(t, cluster.RefresherOptions{}, func(t *testing.T, n *fakeNodes, r *cluster.Refresher) {
		views := sameView(fullView, "a:1")
		views["a2:1"] = failoverView
		n.set(views)
		r.Refresh("a2:1")
		time.Sleep(time.Second)
		require.Equal(t, "a2 b", masters(r.Topology(), 0, 9000))
		require.Equal(t, []string{"a2:1"}, n.seen())
	})
}

func TestRefresherIsNotBlockedByHungNode(t *testing.T) {
	withRefresher(t, cluster.RefresherOptions{}, func(t *testing.T, n *fakeNodes, r *cluster.Refresher) {
		views := sameView(failoverView, "")
		views["a:1"] = "hang"
		n.set(views)
		r.Refresh("a:1")
		began := time.Now()
		got, err := r.Wait(t.Context())
		require.NoError(t, err)
		require.Equal(t, "a2 b", masters(got, 0, 9000))
		require.Less(t, time.Since(began), time.Second)
	})
}

// Many calls of Refresh cause only a few queries, so that redirects to thousands of clients do not
// overload the servers.
func TestRefresherCoalescesRequests(t *testing.T) {
	withRefresher(t, cluster.RefresherOptions{}, func(t *testing.T, n *fakeNodes, r *cluster.Refresher) {
		n.set(sameView(fullView, ""))
		for range 1000 {
			r.Refresh("")
			time.Sleep(time.Millisecond)
		}
		asked := len(n.seen())
		require.LessOrEqual(t, asked, 3*10)
		require.GreaterOrEqual(t, asked, 3*4)
		time.Sleep(time.Second)
		n.set(sameView(fullView, ""))
		time.Sleep(time.Minute)
		require.Len(t, n.seen(), 3*2, "and without any reason every 30 s, or a little earlier")
	})
}

// A slot map that covers fewer slots is accepted only after 10 s, because it leaves slots without a
// server.
func TestRefresherDelaysIncompleteTopology(t *testing.T) {
	withRefresher(t, cluster.RefresherOptions{}, func(t *testing.T, n *fakeNodes, r *cluster.Refresher) {
		n.set(map[string]string{"a:1": partialView, "a2:1": partialView, "b:1": partialView, "b2:1": partialView})
		got, err := r.Wait(t.Context())
		require.NoError(t, err)
		require.Equal(t, topology(fullView), got)
		time.Sleep(9 * time.Second)
		require.Equal(t, topology(fullView), r.Topology())
		time.Sleep(3 * time.Second)
		require.Equal(t, 8192, r.Topology().Covered())
	})
}

func TestUnassignedSlotKeepsLastShard(t *testing.T) {
	withRefresher(t, cluster.RefresherOptions{}, func(t *testing.T, n *fakeNodes, r *cluster.Refresher) {
		n.set(sameView("a,a2=0-8190 b,b2=8192-16383", ""))
		_, err := r.Wait(t.Context())
		require.NoError(t, err)
		time.Sleep(15 * time.Second)
		require.Equal(t, 16383, r.Topology().Covered())
		require.Equal(t, "a a b", masters(r.Topology(), 8190, 8191, 8192))
	})
}

func TestRefresherFallsBackToSeeds(t *testing.T) {
	withRefresher(t, cluster.RefresherOptions{}, func(t *testing.T, n *fakeNodes, r *cluster.Refresher) {
		n.set(map[string]string{"s:1": "x=0-16383", "x:1": "x=0-16383"})
		_, err := r.Wait(t.Context())
		require.ErrorIs(t, err, errRefused)
		got, err := r.Wait(t.Context())
		require.NoError(t, err)
		require.Equal(t, "x", masters(got, 0))
	})
}

func TestRefresherTranslatesAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := cluster.NewRefresher(cluster.RefresherOptions{
			Seeds: []string{"outside:1"},
			Ask: func(context.Context, string) (cluster.Topology, error) {
				return cluster.NewTopology([]cluster.Shard{{
					Nodes: []cluster.Node{{ID: "1", Addr: ":7"}, {ID: "2", Addr: "?:7"}, {ID: "3", Addr: "inside:7"}},
					Slots: []cluster.Range{{Last: 16383}},
				}}), nil
			},
			Map: func(addr string) string { return map[string]string{"inside:7": "outside:17"}[addr] },
		})
		defer r.Close()
		got, err := r.Wait(t.Context())
		require.NoError(t, err)
		require.Equal(t, []string{"outside:7", "outside:17"}, got.Shards()[0].Addrs())
	})
}

func TestRefresherRetriesAfterChangedPanics(t *testing.T) {
	broken := false
	o := cluster.RefresherOptions{Changed: func(_, next cluster.Topology) {
		if broken {
			broken = false
			runtime.Goexit()
		}
	}}
	withRefresher(t, o, func(t *testing.T, n *fakeNodes, r *cluster.Refresher) {
		broken = true
		n.set(sameView(failoverView, ""))
		_, err := r.Wait(t.Context())
		require.ErrorContains(t, err, "panic in Changed")
		require.Equal(t, topology(fullView), r.Topology())
		time.Sleep(2 * time.Second)
		require.Equal(t, "a2", masters(r.Topology(), 0))
	})
}

func TestRefresherCloseUnblocksWait(t *testing.T) {
	withRefresher(t, cluster.RefresherOptions{}, func(t *testing.T, n *fakeNodes, r *cluster.Refresher) {
		n.set(map[string]string{"a:1": "hang", "a2:1": "hang", "b:1": "hang", "b2:1": "hang"})
		time.AfterFunc(time.Second, r.Close)
		began := time.Now()
		_, err := r.Wait(t.Context())
		require.ErrorIs(t, err, cluster.ErrClosed)
		require.Equal(t, time.Second, time.Since(began))
	})
}
