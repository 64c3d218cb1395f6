package main

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// measured adds a workload with made-up results to rs. rounds maps each client to one number per
// benchmark round, which serves as both its throughput and its CPU time.
func measured(rs results, name string, rounds map[string][]float64) load {
	rs[name] = map[string][]result{}
	for who, values := range rounds {
		for _, v := range values {
			rs[name][who] = append(rs[name][who], result{rate: v, cpu: v})
		}
	}
	return load{name: name, contenders: []contender{{name: ours}}}
}

func TestRatiosArePairedByRound(t *testing.T) {
	rs := results{}
	l := measured(rs, "x", map[string][]float64{ours: {9, 90, 27}, "a": {10, 100, 30}})
	require.Equal(t, "0.90 (0.90–0.90)", rs.compare(l, []string{"a"}, cpu).String())
}

func TestBestPeerIsChosenOverAllRounds(t *testing.T) {
	rs := results{}
	l := measured(rs, "x", map[string][]float64{ours: {12, 12}, "a": {1, 16}, "b": {6, 6}})
	among := []string{"absent", "a", "b"}
	require.InDelta(t, 3, rs.compare(l, among, cpu).value, 1e-9)
	require.InDelta(t, 2, rs.compare(l, among, rate).value, 1e-9)
	require.Zero(t, rs.compare(l, among[:1], cpu))
}

func TestTargetIsTheMeanOrTheWorstOfItsLoads(t *testing.T) {
	rs := results{}
	both := []load{measured(rs, "x", map[string][]float64{ours: {1, 4}}), measured(rs, "y", map[string][]float64{ours: {16, 4}})}
	require.Equal(t, "4.00 (4.00–4.00)", target{loads: both, by: cpu, mean: true}.evaluate(rs).String())
	require.InDelta(t, 8, target{loads: both, by: cpu}.evaluate(rs).value, 1e-9)
	require.InDelta(t, 2, target{loads: both, by: rate}.evaluate(rs).value, 1e-9)
	require.Zero(t, target{loads: append(both, measured(rs, "failed", nil)), by: cpu}.evaluate(rs))
}

func TestVerdict(t *testing.T) {
	e := estimate{0.9, 0.8, 1}
	for limit, want := range map[float64]string{
		0: "-", 1.1: "1.10: met", 0.95: "0.95: met, within noise", 0.85: "0.85: **missed**, within noise", 0.7: "0.70: **missed**",
	} {
		require.Equal(t, want, target{by: cpu}.verdict(e, limit))
	}
	require.Equal(t, "0.70: met", target{by: rate}.verdict(e, 0.7))
}

func TestTargetsNameContendersOfTheirLoads(t *testing.T) {
	for _, target := range targets {
		for _, l := range target.loads {
			others := contenderNames(l.contenders[1:])
			found := slices.ContainsFunc(target.against, func(name string) bool { return slices.Contains(others, name) })
			require.Equal(t, target.against != nil, found, "%s in %s", target.title, l.name)
		}
	}
}
