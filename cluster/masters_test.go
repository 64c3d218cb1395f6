package cluster_test

import (
	"context"
	"errors"
	"strconv"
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

// fakeServers simulates servers that report their roles. The states "a=master b=a c=?" describe
// primary a, its replica b, and c, which refuses connections. A suffix such as ":7" sets the term.
// A server in state "hang" never replies, "alone" is a replica without a primary, and "stranger"
// fails with a permanent error.
type fakeServers struct {
	mu     sync.Mutex
	states map[string]string
	asked  int
}

func (g *fakeServers) set(states string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.states = map[string]string{}
	for w := range strings.FieldsSeq(states) {
		name, state, _ := strings.Cut(w, "=")
		g.states[name+":1"] = state
	}
}

func (g *fakeServers) ask(ctx context.Context, addr string) (cluster.Role, error) {
	g.mu.Lock()
	state, ok := g.states[addr]
	g.asked++
	g.mu.Unlock()
	state, digits, _ := strings.Cut(state, ":")
	term, _ := strconv.ParseUint(digits, 10, 64)
	switch {
	case !ok || state == "?":
		return cluster.Role{}, errRefused
	case state == "hang":
		<-ctx.Done()
		return cluster.Role{}, ctx.Err()
	case state == "stranger":
		return cluster.Role{}, pool.Permanent(errors.New("wrong password"))
	case state == "master":
		return cluster.Role{Primary: true, Term: term}, nil
	case state == "alone":
		return cluster.Role{}, nil
	}
	return cluster.Role{Master: state + ":1", Term: term}, nil
}

// Each step of a script has the form "server states -> expected address or error of Find".
func TestMastersPicksPrimaryWithHighestTerm(t *testing.T) {
	for name, script := range map[string][]string{
		"one of several":                     {"a=b b=master c=b -> b"},
		"failover after the primary dies":    {"a=master b=a c=a -> a", "a=? b=a c=a -> not ready", "a=? b=master c=a -> b"},
		"old primary returns as a replica":   {"a=? b=master c=b -> b", "a=b b=master c=b -> b"},
		"old primary returns as a primary":   {"a=? b=master c=b -> b", "a=master b=master c=b -> b"},
		"a hung server does not block":       {"a=hang b=master c=b -> b"},
		"replicas follow an unlisted server": {"a=x b=x c=? -> x"},
		"replicas follow each other":         {"a=b b=a c=? -> not ready"},
		"a lower term is stale":              {"a=master:7 b=a c=a -> a", "a=? b=master:8 c=a -> b", "a=master:7 b=? c=? -> not ready"},
		"more replicas win":                  {"a=master b=master c=b -> b"},
		"the higher term wins":               {"a=master:7 b=master:8 c=a:7 -> b"},
		"replicas without a primary":         {"a=alone b=alone c=alone -> not ready"},
		"no server answers":                  {"a=? b=? c=? -> connection refused"},
		"only one error is permanent":        {"a=stranger b=? c=? -> connection refused"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := &fakeServers{}
				m := cluster.NewMasters(cluster.MastersOptions{Addrs: []string{"a:1", "b:1", "c:1"}, Ask: g.ask})
				for _, step := range script {
					states, want, _ := strings.Cut(step, " -> ")
					g.set(states)
					addr, err := m.Find(t.Context(), true)
					if len(want) > 1 {
						require.ErrorContains(t, err, want, step)
						require.Equal(t, want == "not ready", errors.Is(err, cluster.ErrClusterNotReady))
						require.False(t, pool.IsPermanent(err))
						continue
					}
					require.NoError(t, err, step)
					require.Equal(t, want+":1", addr, step)
				}
				m.Close()
				<-m.Done()
				_, err := m.Find(t.Context(), true)
				require.ErrorIs(t, err, cluster.ErrClosed)
			})
		})
	}
}

func TestMastersErrorIsPermanentIfUnanimous(t *testing.T) {
	g := &fakeServers{}
	g.set("a=stranger b=stranger")
	m := cluster.NewMasters(cluster.MastersOptions{Addrs: []string{"a:1", "b:1"}, Ask: g.ask})
	defer m.Close()
	_, err := m.Find(t.Context(), false)
	require.True(t, pool.IsPermanent(err), "%v", err)
}

// Find queries no server while the primary works. Otherwise every connection of every worker would
// cost a round of queries.
func TestMastersCachesPrimaryAddress(t *testing.T) {
	g := &fakeServers{}
	g.set("a=master b=a")
	m := cluster.NewMasters(cluster.MastersOptions{Addrs: []string{"a:1", "b:1"}, Ask: g.ask})
	defer m.Close()
	for range 100 {
		addr, err := m.Find(t.Context(), false)
		require.NoError(t, err)
		require.Equal(t, "a:1", addr)
	}
	require.Equal(t, 2, g.asked)
}

// The Moved callback, which reports a new primary, makes a connection pool redial at once. That
// dial calls Find, which must not return the old primary.
func TestFindDuringMovedWaitsForNewPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		servers, found := &fakeServers{}, make(chan string, 1)
		var m *cluster.Masters
		m = cluster.NewMasters(cluster.MastersOptions{Addrs: []string{"a:1", "b:1"}, Ask: servers.ask, Moved: func(string) {
			go func() {
				addr, _ := m.Find(t.Context(), false)
				found <- addr
			}()
			synctest.Wait()
		}})
		defer func() { m.Close(); <-m.Done() }()
		servers.set("a=master b=a")
		_, err := m.Find(t.Context(), false)
		require.NoError(t, err)
		servers.set("a=b b=master")
		m.Refresh()
		require.Equal(t, "b:1", <-found)
	})
}

func TestFindWithoutAddressesFails(t *testing.T) {
	m, s := cluster.NewMasters(cluster.MastersOptions{}), cluster.NewSentinel(cluster.SentinelOptions{})
	defer func() { m.Close(); s.Close(); <-m.Done(); <-s.Done() }()
	for _, find := range []func(context.Context, bool) (string, error){m.Find, s.Find} {
		_, err := find(t.Context(), false)
		require.True(t, pool.IsPermanent(err), "%v", err)
	}
}

// A primary whose election term is lower than the last primary's is accepted once it has been the
// only primary for 2 s. Each test case starts with a primary in term 8, and changes the servers'
// states every 1.2 s.
func TestMastersAcceptsLoneLowerTerm(t *testing.T) {
	for name, script := range map[string][]string{
		"a fresh server":         {"a=master:1 -> ", "a=master:1 -> ", "a=master:1 -> a", "a=master:1 -> a", "b=master:2 -> b"},
		"a fresh cluster":        {"b=master:1 c=b:1 -> ", "b=master:1 c=b:1 -> ", "b=master:1 c=b:1 -> b"},
		"an unlisted leader":     {"a=x:1 -> ", "a=x:1 -> ", "a=x:1 -> x"},
		"another name for it":    {"a=master:1 b=x:1 -> ", "a=master:1 b=x:1 -> ", "a=master:1 b=x:1 -> a"},
		"the leader changes":     {"a=master:1 -> ", "b=master:2 -> ", "b=master:2 -> ", "b=master:2 -> b"},
		"the leader goes away":   {"a=master:1 -> ", "a=? -> ", "a=master:1 -> ", "a=master:1 -> "},
		"two leaders":            {"a=master:1 b=master:2 -> ", "a=master:1 b=master:2 -> ", "a=master:1 b=master:2 -> "},
		"a follower knows newer": {"a=master:7 c=b:8 -> ", "a=master:7 c=b:8 -> ", "a=master:7 c=b:8 -> "},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := &fakeServers{}
				m := cluster.NewMasters(cluster.MastersOptions{Addrs: []string{"a:1", "b:1", "c:1"}, Ask: g.ask})
				defer func() { m.Close(); <-m.Done() }()
				for i, step := range append([]string{"a=master:8 -> a"}, script...) {
					states, want, _ := strings.Cut(step, " -> ")
					g.set(states)
					addr, err := m.Find(t.Context(), true)
					require.Equal(t, want, strings.TrimSuffix(addr, ":1"), "step %d: %v", i, err)
					time.Sleep(1200 * time.Millisecond)
				}
			})
		})
	}
}

func TestMastersRefusesATieAtAnyAddresses(t *testing.T) {
	for _, states := range []string{"a=master b=master c=?", "a=master b=? c=master", "a=? b=master c=master"} {
		synctest.Test(t, func(t *testing.T) {
			g := &fakeServers{}
			g.set(states)
			m := cluster.NewMasters(cluster.MastersOptions{Addrs: []string{"a:1", "b:1", "c:1"}, Ask: g.ask})
			defer func() { m.Close(); <-m.Done() }()
			_, err := m.Find(t.Context(), false)
			require.ErrorIs(t, err, cluster.ErrSeveralPrimaries, states)
		})
	}
}

// A server may give its ID in one poll and not in another, as when its link slows down.
func TestMastersKeepsItsPrimaryIfOnlyOnePollHasItsID(t *testing.T) {
	for _, ids := range [][2]string{{"a", ""}, {"", "a"}} {
		synctest.Test(t, func(t *testing.T) {
			var polls atomic.Int32
			m := cluster.NewMasters(cluster.MastersOptions{Addrs: []string{"a:1", "b:1"}, Ask: func(_ context.Context, addr string) (cluster.Role, error) {
				if addr == "b:1" {
					return cluster.Role{Primary: polls.Load() > 0}, nil
				}
				return cluster.Role{Primary: true, Lineage: [3]string{ids[polls.Load()]}}, nil
			}})
			defer func() { m.Close(); <-m.Done() }()

			for poll := range int32(2) {
				polls.Store(poll)
				addr, err := m.Find(t.Context(), true)
				require.NoError(t, err, ids)
				require.Equal(t, "a:1", addr)
			}
		})
	}
}
