package main

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStudentTMatchesTheTable(t *testing.T) {
	for df, want := range map[int]float64{1: 12.706, 2: 4.303, 3: 3.182, 4: 2.776, 9: 2.262, 29: 2.045, 120: 1.980} {
		require.InDelta(t, want, studentT(df), 0.0005, "df %d", df)
	}
}

func TestEstimateOfKnownSamples(t *testing.T) {
	// The logarithms to base 2 have a mean of 1 and a standard error of 1/√3.
	e, factor := estimateOf([]float64{1, 2, 4}), math.Exp2(4.30265/math.Sqrt(3))
	require.InEpsilon(t, 2, e.value, 1e-9)
	require.InEpsilon(t, 2/factor, e.low, 1e-4)
	require.InEpsilon(t, 2*factor, e.high, 1e-4)
	require.Equal(t, "2.00 (0.36–11.2)", e.String())
}

func TestEstimateOfTooFewSamples(t *testing.T) {
	for _, samples := range [][]float64{nil, {1, 0}, {1, math.Inf(1)}, {1, math.NaN()}} {
		require.Zero(t, estimateOf(samples))
	}
	single := estimateOf([]float64{3})
	require.True(t, single.covers(0.001) && single.covers(1000))
	require.Equal(t, "3.00", single.String())
}

func TestIntervalCoverage(t *testing.T) {
	const trials, truth = 4000, 0.9
	random := rand.New(rand.NewPCG(1, 2))
	for _, rounds := range []int{3, 10} {
		covered, samples := 0.0, make([]float64, rounds)
		for range trials {
			for i := range samples {
				samples[i] = truth * math.Exp(0.2*random.NormFloat64())
			}
			if estimateOf(samples).covers(truth) {
				covered++
			}
		}
		require.InDelta(t, 0.95, covered/trials, 0.01, "%d rounds", rounds)
	}
}
