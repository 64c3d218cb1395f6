package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyPeersThatTrailInBothMetricsAreEliminated(t *testing.T) {
	l := load{contenders: []contender{{name: ours}, {name: "cheap"}, {name: "fast"}, {name: "close"}, {name: "behind"}}}
	round := map[string]result{
		ours: {rate: 1, cpu: 99}, "cheap": {rate: 1, cpu: 10}, "fast": {rate: 10, cpu: 99},
		"close": {rate: 1, cpu: 12}, "behind": {rate: 7, cpu: 14},
	}
	rs, kept := results{}, []string{ours, "cheap", "fast", "close"}
	for range minRounds {
		require.Equal(t, contenderNames(l.contenders), rs.remaining(l))
		rs.add(l, round)
	}
	require.Equal(t, kept, rs.remaining(l))

	// A client that was dropped for being slow must stay out even if it now looks best. It has
	// missed rounds, so its results would be paired with this library's results from other rounds.
	delete(round, "behind")
	round["fast"] = result{rate: 0.1, cpu: 99}
	rs.add(l, round)
	require.Equal(t, "behind", rs.best(l, []string{"fast", "behind"}, rate))
	require.NotContains(t, rs.remaining(l), "behind")
}

func TestEliminatedPeerMeanIsDerivedFromPairedRatios(t *testing.T) {
	rs := results{}
	l := measured(rs, "x", map[string][]float64{ours: {1, 16}, "behind": {3}})
	require.InDelta(t, 4, rs.mean(l, ours, cpu), 1e-9)
	require.InDelta(t, 12, rs.mean(l, "behind", cpu), 1e-9)
	require.Zero(t, rs.mean(l, "absent", cpu))
}
