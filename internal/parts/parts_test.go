package parts

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const ms = time.Millisecond

func TestBatchesGrowToTheirAllowedTime(t *testing.T) {
	for name, c := range map[string]struct {
		window                 Window
		link, perPart, timeout time.Duration
		want                   []int
	}{
		"eight round trips":    {Window{Grows: true}, 20 * ms, 4 * ms, time.Minute, []int{1, 6, 21, 32, 34, 34}},
		"at least 10 ms":       {Window{Grows: true}, ms / 10, ms / 8, time.Minute, []int{1, 8, 64, 79, 79}},
		"100 ms in the window": {Window{Grows: true}, ms / 10, 20 * ms, time.Minute, []int{1, 4, 4}},
		"the window":           {Window{Grows: true}, ms / 10, ms, time.Minute, []int{1, 8, 40, 40}},
		"at most a second":     {Window{Grows: true}, 400 * ms, 100 * ms, time.Minute, []int{1, 2, 3, 4, 5, 5}},
		"short timeout":        {Window{Grows: true}, 20 * ms, 10 * ms, 240 * ms, []int{1, 2, 3, 3}},
		"at most 128":          {Window{Grows: true}, 100 * ms, 0, time.Minute, []int{1, 8, 64, 128, 128}},
		"half the window":      {Window{Jobs: 1000}, 100 * ms, 0, time.Minute, []int{1, 5, 5}},
		"a window of one":      {Window{Jobs: 1}, 100 * ms, 0, time.Minute, []int{1, 1}},
	} {
		l := NewBudget(c.window).NewLimit(100, c.timeout)
		l.RoundTrip(c.link)
		var got []int
		for range c.want {
			got = append(got, l.Parts())
			l.Succeeded(l.Parts(), c.link+time.Duration(l.Parts())*c.perPart)
		}
		require.Equal(t, c.want, got, name)
		require.Equal(t, c.window.Grows, l.WantedWindow() > 0, name)
	}
}

func TestBatchesShrinkOnlyIfSlowOrFailed(t *testing.T) {
	l := NewBudget(Window{Grows: true}).NewLimit(1000, time.Minute)
	for range 3 {
		l.Succeeded(l.Parts(), 20*ms)
	}
	require.InDelta(t, MaxWindow, l.WantedWindow(), 100)
	l.Succeeded(1, 20*ms)
	require.Equal(t, 25, l.Parts(), "a batch that lacked jobs")
	l.Failed(25)
	require.Equal(t, 12, l.Parts())
	l.Succeeded(12, 480*ms)
	require.Equal(t, 4, l.Parts())
	require.Equal(t, 8*l.PartJobs, l.WantedWindow())
}

func TestTargetsShareTheBytes(t *testing.T) {
	for targets, want := range map[int]int{0: 8 << 20, 2: 4 << 20, 100: 2 << 20} {
		require.Equal(t, want, NewBudget(Window{Targets: targets}).Bytes)
	}
}

// Larger parts would need a faster link to arrive within the read timeout.
func TestABatchFillsTheDefaultWindowWithPartsOfTheSameSize(t *testing.T) {
	for window, wantParts := range map[Window]int{
		{Default: true, Targets: 1}: 6,
		{Default: true, Targets: 2}: 3,
		{Targets: 1}:                3,
	} {
		l := NewBudget(window).NewLimit(1000, time.Minute)
		l.Succeeded(1, 20*ms)

		require.Equal(t, 682, l.PartJobs, window)
		require.Equal(t, wantParts, l.Parts(), window)
		require.GreaterOrEqual(t, max(l.WantedWindow(), defaultWindow), 2*l.Parts()*l.PartJobs, "no room for the next batch")
	}
}

func TestNarrowLimitsLaterBatches(t *testing.T) {
	b := NewBudget(Window{Grows: true})
	require.Greater(t, b.BatchJobs(), 10)
	b.Narrow(10)
	require.Equal(t, 10, b.BatchJobs())
}

func TestResultsLimitThePartsByTheirSizeAndTheLanes(t *testing.T) {
	for _, c := range []struct{ lanes, bytesEach, want int }{{1, 4, 128}, {1, 8, 81}, {1, 256, 8}, {64, 8, 20}, {64, 256, 2}} {
		l := ForGrowBatches(c.lanes).NewLimit(100, time.Minute)
		for range 4 {
			l.Succeeded(l.Parts(), 40*ms)
			l.Returned(1000, 1000*c.bytesEach, 1000)
		}
		require.Equal(t, c.want, l.Parts(), c)
	}
}

func TestLanesThatCannotFillTheirLinkGetMoreParts(t *testing.T) {
	for _, c := range []struct {
		lanes, usualJobs int
		link             time.Duration
		want             int
	}{{4, 100, 2 * ms, 4}, {4, 100, 40 * ms, 8}, {64, 100, 2 * ms, 1}, {64, 100, 150 * ms, 6}, {8, 1000, 40 * ms, 2}, {8, 1000, 150 * ms, 5}} {
		l := ForGrowBatches(c.lanes).NewLimit(c.usualJobs, time.Minute)
		for range 4 {
			l.Succeeded(l.Parts(), c.link)
			l.Returned(1000, 1000*256, 1000)
		}
		require.Equal(t, c.want, l.Parts(), c)
	}
}
