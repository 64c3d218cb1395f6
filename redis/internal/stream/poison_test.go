package stream

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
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
