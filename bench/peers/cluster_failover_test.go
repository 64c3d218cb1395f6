package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestKilledPrimaryCausesNoDuplicates(t *testing.T) {
	addr := serve(t, "cluster")
	eachContender(t, clusterLoads[0], addr, succeeds)
	got, err := measureOutage(clusterClients[0], addr, 100)
	require.NoError(t, err)
	require.Positive(t, got.Election)
	require.GreaterOrEqual(t, got.Gap, got.Election/2)
	require.Zero(t, got.NotRun)
	require.Zero(t, got.Duplicates)
}

func TestOutageTableSumsCountsAndTakesMedianTimes(t *testing.T) {
	outages := map[string][]outage{ours: {{NotRun: 1, Gap: 2, Election: 1}, {NotRun: 2, Doubt: 5, Gap: 4, Election: 2}}}
	require.Contains(t, outageTable(outages), "| fullduplex | 2 | 3 | 5 | 0 | 3.0 s | 1.5 s |\n")
}
