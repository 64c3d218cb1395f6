package redis

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// The error of a canceled Shutdown must not repeat "context canceled" for each lent connection.
func TestCanceledShutdownReportsOneErrorForAllLentConnections(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	const blocked = 5
	out := make(chan error, blocked)
	for range blocked {
		go func() { out <- c.Blocking(context.Background(), split("BLPOP q 0")) }()
	}
	awaitBlocked(t, s, blocked)
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	r, err := c.Shutdown(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.LessOrEqual(t, strings.Count(err.Error(), "context canceled"), 2, "once for the shared one, once for the others: %v", err)
	require.ErrorContains(t, err, "5 commands still running on dedicated connections: context canceled")
	require.Equal(t, blocked, r.MaybeExecuted)
	for range blocked {
		require.ErrorIs(t, <-out, fdengine.ErrMaybeExecuted)
	}
	<-c.Done()
}

// On a cluster, the report must include a blocking command that is answered while Shutdown drains
// the shared connections.
func TestShutdownCountsABlockingCommandThatEndsWhileOthersDrain(t *testing.T) {
	nodes, c := borrowClusterWithClient(t)
	require.NoError(t, c.Ping(bg))
	keys := keysOf(c)
	blocked, paused := nodes.Master(int(cluster.Slot([]byte(keys[0])))), nodes.Master(int(cluster.Slot([]byte(keys[1]))))
	out := make(chan error, 2)
	go func() { out <- c.Blocking(bg, NewCmd("BLPOP", keys[0], 0)) }()
	awaitBlocked(t, blocked, 1)
	paused.Text("CLIENT", "PAUSE", "60000", "WRITE")
	go func() { out <- c.Do(bg, Set(keys[1], "v")) }()
	awaitBlocked(t, paused, 1)

	report := make(chan fdengine.Report, 1)
	go func() {
		r, _ := c.Shutdown(bg)
		report <- r
	}()
	<-c.leases.Open.Done()
	blocked.Text("RPUSH", keys[0], "job")
	require.NoError(t, <-out)
	paused.Text("CLIENT", "UNPAUSE")
	require.NoError(t, <-out)
	require.Equal(t, fdengine.Report{Answered: 2}, <-report)
}
