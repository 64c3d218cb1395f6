package testserver_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestSentinelsReplaceKilledPausedAndDemotedPrimaries(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	s := testserver.StartSentinel(t)
	require.Len(t, s.Addrs(), 3)
	first := s.Nodes[0]
	require.Equal(t, "OK", first.Text("SET", "k", "v"))
	require.NoError(t, first.Replicated(2))

	first.Kill9()
	second, took := s.AwaitPrimary(first)
	t.Logf("killed: %v", took)
	require.NotSame(t, first, second)
	require.Equal(t, "v", second.Text("GET", "k"))
	s.AwaitHealthy() // otherwise the empty node could become the primary again
	first.Restart()
	s.AwaitHealthy()
	s.Sentinels[0].Restart()
	s.AwaitHealthy()

	second, _ = s.AwaitPrimary(nil) // a busy machine can cause further failovers
	second.Stop()
	third, took := s.AwaitPrimary(second)
	t.Logf("halted: %v", took)
	require.NotSame(t, second, third)
	second.Cont()
	s.AwaitHealthy()

	third, _ = s.AwaitPrimary(nil)
	next, took := s.Failover()
	t.Logf("planned: %v", took)
	require.NotSame(t, third, next)
	require.Equal(t, "v", next.Text("GET", "k"))
	s.AwaitHealthy()
}
