package stream

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

// poisonView loses the reply to each fetch of an entry with an id up to last.
type poisonView struct {
	*view
	last string
	cuts []time.Time
}

func (v *poisonView) Claim(ctx context.Context, c Claim) ([]Entry, error) {
	v.loseClaim = c.Fetch && !above(c.IDs[0], v.last)
	if v.loseClaim {
		v.cuts = append(v.cuts, time.Now())
	}
	return v.view.Claim(ctx, c)
}

// withPoison returns a worker for which all entries are pending, as after a read that was cut.
func withPoison(t *testing.T, entries int, last string) (worker, *poisonView) {
	v := &poisonView{view: &view{model: &model{length: entries}, name: "me"}, last: last}
	_, err := v.Read(t.Context(), entries, 0)
	require.NoError(t, err)
	return worker{v.view, t, NewConsumer(v, v.name, 10, ttr)}, v
}

func (w worker) findNothingFor(d time.Duration) {
	for began := time.Now(); time.Since(began) < d; {
		r, err := w.c.Next(w.t.Context())
		require.NoError(w.t, err)
		require.Nil(w.t, r)
	}
}

func TestPoisonIsRetriedWithGrowingPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, v := withPoison(t, 2, "1-0")
		var logged []string
		w.c.Poisoned = func(id string, _ error) { logged = append(logged, id) }
		w.run(1, 0)
		require.Len(t, v.cuts, maxCuts)
		w.findNothingFor(20 * time.Minute)
		var pauses []float64
		for i := maxCuts; i < len(v.cuts); i++ {
			pauses = append(pauses, v.cuts[i].Sub(v.cuts[i-1]).Seconds())
		}
		require.Equal(t, []float64{1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300}, pauses)
		require.Equal(t, []string{"1-0"}, logged)
		v.last = noID
		require.Equal(t, 1+maxCuts, w.reserve().Deliveries, "retries count no delivery")
		require.Empty(t, w.c.poison.entries)
	})
}

func TestManyPoisonEntriesShareTheirRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, v := withPoison(t, 101, "100-0")
		w.run(1, 0)
		v.cuts = nil
		w.findNothingFor(time.Minute)
		require.InDelta(t, 60, len(v.cuts), 1)
		v.pending = nil // an operator acknowledges them
		w.findNothingFor(maxPoisonPause)
		require.Empty(t, w.c.poison.entries)
	})
}

func TestPoisonRetryTakesNoJobFromAnotherWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, v := withPoison(t, 2, "1-0")
		w.run(1, 0)
		require.Equal(t, "1-0", w.join(t, "other", 1).reserve().ID)
		v.last = noID
		w.findNothingFor(ttr)
		require.Equal(t, "1-0", w.reserve().ID)
	})
}

// skipping returns a worker that has skipped n entries for the given time, and has no other entry.
func skipping(t *testing.T, n int, d time.Duration) (worker, *poisonView) {
	w, v := withPoison(t, n, fmt.Sprint(n, "-0"))
	w.findNothingFor(d)
	return w, v
}

func TestPoisonRunsAtFullSpeedOnceMended(t *testing.T) {
	for _, fault := range []time.Duration{2 * ttr, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			n := tally.Count(50, 200)
			w, v := skipping(t, n, fault)
			v.last = noID
			w.run(1, 0)
			began := time.Now()
			v.visited = 0
			w.run(n-1, 0)
			require.Empty(t, v.pending)
			require.Zero(t, time.Since(began))
			require.Less(t, v.visited, 3*n)
		})
	}
}

func TestPoisonRetriesAlternateWithTheScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, v := skipping(t, 100, 2*ttr)
		v.last = noID
		v.length += 10
		_, err := w.join(t, "crashed", 10).Read(t.Context(), 10, 0)
		require.NoError(t, err)
		time.Sleep(ttr - time.Second) // its entries expire amid the retries
		w.run(50, 100*time.Millisecond)
		require.Len(t, v.pending, 60)
		require.False(t, above(v.pending[59].ID, "100-0"), "an expired entry is left")
	})
}

func TestNewEntryDoesNotWaitForAllPoison(t *testing.T) {
	for _, removed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const n = 2*pageSize + 100
			w, v := skipping(t, n, time.Second)
			time.Sleep(2 * ttr)
			if removed {
				v.pending = nil
			}
			for range 5 {
				v.length++
				v.visited = 0
				w.run(1, 0)
				require.Less(t, v.visited, pageSize+10)
			}
			require.Greater(t, len(w.c.poison.entries), n-10)
		})
	}
}

func TestAPageThatIsListedAgainLeavesOutPoison(t *testing.T) {
	withDue(t, 3, 3, func(t *testing.T, s *slotted) {
		require.NoError(t, s.c.nextPage(t.Context()))
		s.c.postponePoison(&candidate{Entry: Entry{ID: "2-0"}})
		ids := func(list []*observation) []string { return slices.Collect(maps.Keys(observationsByID(list))) }
		require.ElementsMatch(t, []string{"1-0", "3-0"}, ids(s.c.nextJoint(3)))

		require.NoError(t, s.c.reloadPage(t.Context()))
		require.ElementsMatch(t, []string{"1-0", "3-0"}, ids(s.c.scan.expired))
	})
}
