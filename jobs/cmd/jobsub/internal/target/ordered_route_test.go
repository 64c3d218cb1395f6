package target

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestJobsStayInTheScriptsLaneWhileDueJobsRecur(t *testing.T) {
	for name, c := range map[string]struct {
		link  time.Duration
		plain []int // lengths of the series without a due time, separated by one job that has one
		want  []int // how many jobs of each series use the script lane
	}{
		"no due job":    {time.Second, []int{50_000}, []int{0}},
		"first row due": {time.Second, []int{0, 50_000}, []int{0, 0}},
		"one stretch":   {time.Second, []int{5, 0, 0, 50}, []int{0, 0, 0, 0}},
		"alternating":   {20 * time.Millisecond, []int{1, 1, 1, 0, 1, 50_000, 7, 7}, []int{0, 0, 1, 0, 1, 16_000, 0, 7}},
		"rare":          {20 * time.Millisecond, []int{0, 20_000, 20_000}, []int{0, 0, 0}},
		"loopback":      {50 * time.Microsecond, []int{0, 1, 5000, 5000}, []int{0, 0, 1000, 0}},
	} {
		var r scriptRouter
		got := make([]int, len(c.plain))
		for i, plain := range c.plain {
			for range plain {
				if r.byScript(false, c.link) {
					got[i]++
				}
			}
			require.True(t, r.byScript(true, c.link))
		}
		require.Equal(t, c.want, got, name)
	}
}
