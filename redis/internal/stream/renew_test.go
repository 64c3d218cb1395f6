package stream

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// delayedView is a simulated Group that delays each XPENDING and XCLAIM by a round-trip time.
type delayedView struct {
	*view
	trip time.Duration
}

func (d delayedView) Pending(ctx context.Context, r Range) ([]Pending, error) {
	defer time.Sleep(d.trip)
	return d.view.Pending(ctx, r)
}

func (d delayedView) Claim(ctx context.Context, c Claim) ([]Entry, error) {
	defer time.Sleep(d.trip)
	return d.view.Claim(ctx, c)
}

func TestRenewalOverheadIsLowForFastWorkers(t *testing.T) {
	for _, c := range []struct {
		batch      int
		trip, work time.Duration
	}{
		{100, 2 * time.Millisecond, 2 * time.Millisecond},   // one worker, which waits for its Ack
		{1000, 2 * time.Millisecond, time.Millisecond / 4},  // several workers
		{100, 10 * time.Millisecond, 10 * time.Millisecond}, // a server in another region
	} {
		synctest.Test(t, func(t *testing.T) {
			const jobs = 2000
			w := (&model{length: jobs}).join(t, "a", c.batch)
			w.c.group = delayedView{w.view, c.trip}
			began := time.Now()
			for range jobs {
				r := w.reserve()
				require.Equal(t, 1, r.Deliveries)
				require.Less(t, time.Since(w.pending[0].since), w.c.grace(), "the job lacks a part of its TTR")
				time.Sleep(c.work)
				require.NoError(t, w.Ack(t.Context(), r.ID))
			}
			require.Less(t, time.Since(began), jobs*c.work*4/3, "%+v", c)
		})
	}
}

// warmUp completes jobs quickly, until the prefetched ones are too old to deliver without a claim.
func (w worker) warmUp() {
	for began := time.Now(); time.Since(began) < w.c.grace()/2; time.Sleep(25 * time.Millisecond) {
		require.NoError(w.t, w.Ack(w.t.Context(), w.reserve().ID))
	}
}

func TestSlowWorkerLetsPrefetchedJobsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 100}).join(t, "a", 100)
		w.warmUp()
		time.Sleep(time.Second)
		w.reserve()
		require.Greater(t, time.Since(w.pending[1].since), time.Second)
	})
}

func TestRenewalTakesNoJobOfAnotherWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &model{length: 7}
		a := m.join(t, "a", 10)
		a.warmUp()
		m.pending[1].Consumer, m.pending[1].Deliveries = "b", 2
		require.Equal(t, "5-0", a.reserve().ID)
		require.Equal(t, "7-0", a.reserve().ID)
		require.Equal(t, "b", m.pending[1].Consumer)
	})
}

func TestDelayedRenewalIsCheckedAgain(t *testing.T) {
	for _, sent := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m := &model{length: 6}
			a := m.join(t, "a", 10)
			a.warmUp()
			rival := func() {
				b := m.join(t, "b", 1)
				b.reserve()
				b.reserve()
				m.length++
			}
			if sent {
				a.afterClaim = rival
			} else {
				a.beforeClaim = rival
			}
			require.Equal(t, "7-0", a.reserve().ID)
		})
	}
}
