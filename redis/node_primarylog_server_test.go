package redis

import (
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
)

// changeLog returns a Logger, and a function that requires it to have logged exactly the given
// succession of primaries.
func changeLog(t *testing.T) (*pool.Logger, func(primaries ...*testserver.Redis)) {
	var text lockedBuffer
	log := pool.NewLogger(slog.New(slog.NewTextHandler(&text, nil)))
	return log, func(primaries ...*testserver.Redis) {
		log.Log(slog.LevelInfo, "flushed")
		require.Eventually(t, func() bool { return strings.Contains(text.text(), "flushed") }, time.Minute, time.Millisecond)
		var want []string
		for i, next := range primaries[1:] {
			want = append(want, fmt.Sprintf(`level=INFO msg="the primary has changed" server=%s "in place of"=%s`, next.Addr(), primaries[i].Addr()))
		}
		require.Equal(t, want, regexp.MustCompile(`level=.*in place of.*`).FindAllString(text.text(), -1))
	}
}

func TestEachChangeOfPrimaryIsLoggedOnce(t *testing.T) {
	topologyTest(t)
	a, b := replicatedPair(t)
	log, requireLogged := changeLog(t)
	o := Options{Addrs: []string{a.Addr(), b.Addr()}, ReplicaReads: true}
	o.Engine.Logger = log
	clients := []*Client{connect(t, o), connect(t, o)}
	use := func() {
		for _, c := range clients {
			require.NoError(t, c.Do(bg, Set("k", "v").AllowReplay()))
			lent, err := c.Lend(bg)
			require.NoError(t, err)
			lent.Close()
		}
	}
	failOver := func(from, to *testserver.Redis) {
		awaitRole(t, from, "state=online")
		from.Text("FAILOVER")
		awaitRole(t, to, "role:master")
		awaitRole(t, from, "master_link_status:up")
		use()
	}
	use()
	a.Text("CLIENT", "KILL", "TYPE", "normal")
	use()
	failOver(a, b)
	failOver(b, a)
	a.Kill9()
	require.Error(t, clients[0].Do(bg, Set("k", "v").FailFast()))
	b.Text("REPLICAOF", "NO", "ONE")
	use()
	requireLogged(a, b, a, b)
}

func TestChangeOfAShardsPrimaryIsLogged(t *testing.T) {
	topologyTest(t)
	nodes := testserver.StartCluster(t, "--cluster-replica-no-failover", "yes")
	log, requireLogged := changeLog(t)
	o := Options{Addrs: nodes.Addrs()}
	o.Engine.Logger = log
	c := clientFactory(t, NewCluster, o)()
	require.NoError(t, c.Set(bg, "b", "v"))
	old := nodes.Master(0)
	next, _ := nodes.Failover(0)
	nodes.AwaitHealthy()
	// A redirect can succeed before the slot map is reloaded.
	require.Eventually(t, func() bool {
		return c.Set(bg, "b", "v") == nil && c.MasterOf([]byte("b")).Stats().Engine.Addr == next.Addr()
	}, time.Minute, 10*time.Millisecond)
	requireLogged(old, next)
}
