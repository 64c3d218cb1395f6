package stream

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// turn completes what one turn of a polling consumer delivers, and returns the delivery counts.
func (s *slotted) turn(rescan bool) (deliveries []int) {
	s.c.BeginTurn(rescan)
	for steps := 0; !s.c.TurnEnded(); steps++ {
		require.Less(s.t, steps, 10_000)
		if r, _ := s.c.Next(s.t.Context()); r != nil {
			deliveries = append(deliveries, r.Deliveries)
			require.NoError(s.t, s.Ack(s.t.Context(), r.ID))
		}
	}
	return deliveries
}

func always(int) bool { return true }

func TestATurnReadsWithoutWaitingAndScansOnlyOnRequest(t *testing.T) {
	withDue(t, 3, 4, func(t *testing.T, s *slotted) {
		require.False(t, s.c.TurnEnded(), "it does not poll yet")
		s.c.Poll(always)
		cost := newMeter()
		s.c.group = metered{s.view, cost}
		s.length += 9

		began := time.Now()
		require.Len(t, s.turn(false), 9)
		require.Equal(t, 3, cost.total())
		require.Equal(t, []int{2, 2, 2}, s.turn(true))
		require.Less(t, time.Since(began), alonePoll)

		before := cost.total()
		for range 3 {
			time.Sleep(2 * idleCheckEvery)
			require.Empty(t, s.turn(false))
		}
		require.Equal(t, before+3, cost.total(), "one read for each turn")
	})
}

func TestARequestedScanNeedsNoPauseAndTakesAllPages(t *testing.T) {
	withDue(t, 2*pageSize+1, 50, func(t *testing.T, s *slotted) {
		s.c.Poll(always)
		require.Len(t, s.turn(true), 2*pageSize+1)

		s.length++
		_, err := s.join(t, "gone", 1).Read(t.Context(), 1, 0)
		require.NoError(t, err)
		s.pending[0].since = time.Now().Add(-2 * ttr)
		require.Len(t, s.turn(true), 1)
	})
}

func TestATurnEndsBesideALastTry(t *testing.T) {
	withDue(t, 2, 4, func(t *testing.T, s *slotted) {
		s.c.Poll(always)
		s.alone = make(chan struct{})
		s.length++

		began := time.Now()
		require.Equal(t, []int{1}, s.turn(true))
		require.Zero(t, time.Since(began))

		s.alone = nil
		require.Equal(t, []int{2, 2}, s.turn(false), "the request has waited")
	})
}

func TestADeferredClaimSpendsNoTry(t *testing.T) {
	withDue(t, 2, 4, func(t *testing.T, s *slotted) {
		allowed := 0
		s.lastTry = 2
		s.c.Poll(func(deliveries int) bool { return deliveries == allowed })
		require.Empty(t, s.turn(true))
		require.Empty(t, s.claims)

		allowed = 2
		require.Equal(t, []int{2, 2}, s.turn(true))
	})
}

func TestReleaseAsOnlyRaisesTheCount(t *testing.T) {
	for as, want := range map[int]int{1: 3, 50: 51} {
		withDue(t, 1, 1, func(t *testing.T, s *slotted) {
			held, err := s.reserve().ReleaseAs(t.Context(), as)
			require.True(t, held, err)

			began := time.Now()
			require.Equal(t, want, s.reserve().Deliveries)
			require.GreaterOrEqual(t, time.Since(began), ttr)
		})
	}
}
