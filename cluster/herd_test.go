package cluster_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

// simulateFailover models, in simulated time, clients that all lose their primary at once. The new
// primary is available after election. Each client alternates between a 1 ms lookup and a backoff
// of pause(failures), as an engine does. peak is the largest number of clients that reach the new
// primary within 10 ms, and p99 is the time after the election by which 99% have reconnected.
func simulateFailover(clients int, election time.Duration, pause func(failures int) time.Duration) (peak int, p99 time.Duration) {
	arrived := make([]time.Duration, clients) // measured from the end of the election
	for i := range arrived {
		now := time.Duration(0)
		for failures := 1; now < election; failures++ {
			now += time.Millisecond + pause(failures)
		}
		arrived[i] = now - election
	}
	slices.Sort(arrived)
	for first, last := 0, 0; last < clients; last++ {
		for arrived[last]-arrived[first] >= 10*time.Millisecond {
			first++
		}
		peak = max(peak, last-first+1)
	}
	return peak, arrived[clients*99/100]
}

func TestBackoffPreventsThunderingHerd(t *testing.T) {
	const clients = 10_000
	for _, election := range []time.Duration{time.Second, 2 * time.Second, 5 * time.Second} {
		peak, p99 := simulateFailover(clients, election, pool.Backoff{}.Pause)
		require.LessOrEqual(t, peak, 300, "arrivals in 10 ms after an election of %v", election)
		require.LessOrEqual(t, p99, time.Second, "99 %% are back after an election of %v", election)
	}
	noJitter := func(failures int) time.Duration { return min(10*time.Millisecond<<min(failures, 10), time.Second) }
	peak, _ := simulateFailover(clients, 300*time.Millisecond, noJitter)
	require.Greater(t, peak, 300, "without jitter the same clients are a herd")
}
