package stream

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTrimmedEntriesOfARenewalAreDelivered(t *testing.T) {
	for _, lost := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := (&model{length: 20}).join(t, "a", 20)
			w.warmUp()
			w.trimmed, w.loseClaim = 8, lost
			if lost {
				_, err := w.c.Next(t.Context())
				require.Error(t, err)
			}
			for n := 5; n <= 20; n++ {
				r := w.reserve()
				require.Equal(t, fmt.Sprint(n, "-0"), r.ID)
				held, err := r.Touch(t.Context())
				require.NoError(t, err)
				require.True(t, held)
			}
		})
	}
}

func TestTrimIsRememberedAfterACanceledTouch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 1}).join(t, "a", 1)
		r := w.reserve()
		ctx, cancel := context.WithCancel(t.Context())
		w.trimmed, w.loseClaim, w.afterClaim = 1, true, cancel
		_, err := r.Touch(ctx)
		require.Error(t, err)
		held, err := r.Touch(t.Context())
		require.NoError(t, err)
		require.True(t, held)
	})
}

func TestEntryCompletedElsewhereIsNotTreatedAsTrimmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &model{length: 2}
		a := m.join(t, "a", 2)
		r := a.reserve()
		time.Sleep(2 * ttr)
		m.join(t, "b", 1).run(2, 0)
		m.length++
		held, err := r.Touch(t.Context())
		require.NoError(t, err)
		require.False(t, held)
		require.Equal(t, "3-0", a.reserve().ID)
	})
}

// A claim of a trimmed entry fails in the same way as a claim that another consumer has won.
func TestTrimmedBacklogIsNotListedAgainForEachEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := heldBy("dead", pageSize, 2*ttr)
		m.trimmed = pageSize
		w := m.join(t, "a", 1)
		for steps := 0; len(m.pending) > 0; steps++ {
			require.Less(t, steps, 3*pageSize)
			_, err := w.c.Next(t.Context())
			require.NoError(t, err)
		}
		require.Less(t, w.visited, 12*pageSize)
	})
}
