package lane

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDigestsKeepABoundedNumberOfScripts(t *testing.T) {
	var d Digests
	for i := range 3 * maxDigests {
		s := Source{body: strconv.Itoa(i)}
		d.Ran(s)
		require.Equal(t, s.Digest(), d.Of(s, time.Now()))
		require.LessOrEqual(t, len(d.mu.known), maxDigests)
	}
}

func TestTheRequestsInFlightAtAFlushCountAsOneMiss(t *testing.T) {
	var d Digests
	s, now := Source{body: "return 1"}, time.Now()
	d.Ran(s)
	for range 2 * maxMisses {
		d.Missed(now)
	}
	d.Ran(s)
	require.Equal(t, s.Digest(), d.Of(s, now))
}

func TestOnlyMissesInARowPauseDigests(t *testing.T) {
	var d Digests
	s, now := Source{body: "return 1"}, time.Now()
	miss := func(times int) {
		for range times {
			d.Missed(now)
			d.Ran(s)
		}
	}
	d.Ran(s)
	miss(maxMisses - 1)
	d.Hit()
	miss(maxMisses - 1)
	require.NotEmpty(t, d.Of(s, now))

	miss(1)
	require.Empty(t, d.Of(s, now))
	require.NotEmpty(t, d.Of(s, now.Add(missPause)))
}
