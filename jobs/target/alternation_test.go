package target

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAlternationWarnsOnlyIfItCostsTime(t *testing.T) {
	for name, tc := range map[string]struct {
		changes, series int
		wait, between   time.Duration
		warnings        int
	}{
		"every other job, far away":  {500, 1, 20 * time.Millisecond, 0, 1},
		"every other job, nearby":    {50_000, 1, 50 * time.Microsecond, 0, 1},
		"a short input":              {200, 1, 50 * time.Microsecond, 0, 0},
		"long series":                {100, shortSeries, 50 * time.Millisecond, 0, 0},
		"a few changes in an outage": {5, 1, time.Minute, 0, 0},
		"a slow input":               {500, 1, 20 * time.Millisecond, time.Second, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			warnings := 0
			a := alternation{warn: func(string) { warnings++ }}
			for i := range tc.changes * tc.series {
				if began := time.Now(); a.endsShortSeries(i/tc.series%2 == 0) {
					time.Sleep(tc.wait)
					a.waitedSince(began)
					time.Sleep(tc.between)
				}
			}
			require.Equal(t, tc.warnings, warnings, name)
		})
	}
}
