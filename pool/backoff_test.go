package pool_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

func TestPauseIsUniformUpToDoublingBound(t *testing.T) {
	const ms, forever = time.Millisecond, time.Duration(math.MaxInt64)
	for name, tc := range map[string]struct {
		b        pool.Backoff
		failures int
		bound    time.Duration
	}{
		"default, none":             {pool.Backoff{}, 0, 10 * ms},
		"default, one":              {pool.Backoff{}, 1, 20 * ms},
		"default, five":             {pool.Backoff{}, 5, 320 * ms},
		"default, six":              {pool.Backoff{}, 6, 500 * ms},
		"set":                       {pool.Backoff{Min: ms, Max: 5 * ms}, 2, 4 * ms},
		"set, at the limit":         {pool.Backoff{Min: ms, Max: 5 * ms}, 3, 5 * ms},
		"Min above Max":             {pool.Backoff{Min: time.Minute, Max: ms}, 0, ms},
		"only Max, below Min":       {pool.Backoff{Max: ms}, 0, ms},
		"negative":                  {pool.Backoff{Min: -1, Max: -1}, -1, 10 * ms},
		"the shift would overflow":  {pool.Backoff{Min: 3 * time.Second, Max: forever}, 32, forever},
		"the longest there is":      {pool.Backoff{Min: forever, Max: forever}, 0, forever},
		"the last that can shift":   {pool.Backoff{Min: 1, Max: forever}, 62, 1 << 62},
		"the first that cannot any": {pool.Backoff{Min: 1, Max: forever}, 63, forever},
	} {
		t.Run(name, func(t *testing.T) {
			const draws = 10_000
			var sum float64
			var least, most time.Duration = forever, -1
			for range draws {
				d := tc.b.Pause(tc.failures)
				least, most = min(least, d), max(most, d)
				sum += float64(d) / float64(tc.bound)
			}
			require.GreaterOrEqual(t, least, time.Duration(0))
			require.LessOrEqual(t, most, tc.bound)
			// For a uniform distribution, each check below fails less than once in 10^17 runs.
			require.Less(t, least, tc.bound/200)
			require.Greater(t, most, tc.bound-tc.bound/200)
			require.InDelta(t, 0.5, sum/draws, 0.026, "nine standard deviations of the mean")
		})
	}
}

// Once the bound has been capped at Max, later pauses are exactly Max. The first capped pause has
// already spread the clients out, and more jitter would only leave some far behind.
func TestPauseStaysAtMaxOnceCapped(t *testing.T) {
	for _, failures := range []int{7, 8, 100, math.MaxInt} {
		require.Equal(t, 500*time.Millisecond, pool.Backoff{}.Pause(failures))
	}
	require.Equal(t, 5*time.Second, pool.Backoff{Min: time.Second, Max: 5 * time.Second}.Pause(4))
}

func TestPauseRangeIncludesBothBounds(t *testing.T) {
	seen := map[time.Duration]bool{}
	for range 1000 {
		seen[pool.Backoff{Min: 1, Max: 1}.Pause(0)] = true
	}
	require.Equal(t, map[time.Duration]bool{0: true, 1: true}, seen)
}
