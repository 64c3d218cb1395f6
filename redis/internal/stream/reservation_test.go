package stream

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
)

func TestReleaseAfterWaitsForAtMostTheTTR(t *testing.T) {
	for delay, want := range map[time.Duration]time.Duration{math.MinInt64: 0, 0: 0, ttr / 2: ttr / 2, ttr: ttr, math.MaxInt64: ttr} {
		synctest.Test(t, func(t *testing.T) {
			w := (&model{length: 1}).join(t, "me", 1)
			r := w.reserve()
			due := time.Now().Add(want)
			held, err := r.ReleaseAfter(t.Context(), delay)
			require.NoError(t, err)
			require.True(t, held)
			require.GreaterOrEqual(t, time.Since(w.pending[0].since), time.Millisecond, "the idle time marks a release")
			held, err = r.Touch(t.Context())
			require.NoError(t, err)
			require.False(t, held)
			require.Equal(t, 2, w.reserve().Deliveries)
			require.WithinRange(t, time.Now(), due, due.Add(scanEvery))
		})
	}
}

func TestATouchWhoseClaimsAllLoseTheirRepliesEndsInDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 1}).join(t, "me", 1)
		r := w.reserve()
		w.beforeEachClaim(func(n int) {
			require.LessOrEqual(t, n, maxClaims)
			w.loseClaim = true
		})
		_, err := r.Touch(t.Context())
		require.Equal(t, carry.MaybeExecuted, fdengine.FateOf(err))
	})
}
