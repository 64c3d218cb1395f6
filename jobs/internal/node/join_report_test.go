package node

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWaitIsReportedAtALimitedRate(t *testing.T) {
	w := waitReport{first: 3 * time.Second}
	reports := func(why func(second int) string) (seconds []int) {
		w.due("", time.Time{})
		for second := range 200 {
			if w.due(why(second), time.Unix(int64(second), 0)) {
				seconds = append(seconds, second)
			}
		}
		return seconds
	}
	require.Equal(t, []int{3, 10, 23, 48, 97, 158}, reports(strconv.Itoa))
	require.Equal(t, []int{3}, reports(func(int) string { return "the same" }))
}
