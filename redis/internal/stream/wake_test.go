package stream

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// parked is a worker's Slots with a backlog of due entries, whose ids follow those of the pending ones.
type parked struct {
	*slotted
	woken, last int // ids
	pause       time.Duration
	vanished    bool // no wake yields an entry
	earliest    time.Time
	drained     bool // a wake has found nothing
}

func (s *slotted) park(n int) *parked {
	p := &parked{slotted: s, woken: s.length, last: s.length + n}
	s.length += n
	s.read = s.length
	s.c.Feed(p, true)
	return p
}

func (p *parked) NextWake() (time.Time, bool) { return p.earliest, !p.drained }

func (p *parked) WakeMore(context.Context) {
	if p.vanished || time.Now().Before(p.earliest) {
		return
	}

	p.earliest = time.Now().Add(p.pause)
	p.drained = p.woken == p.last
	for range min(100, p.last-p.woken) {
		p.woken++
		p.pending = append(p.pending, &slot{Pending{ID: fmt.Sprint(p.woken, "-0"), Consumer: DueConsumer, Deliveries: 1}, time.Now().Add(-2 * ttr)})
	}
	slices.SortFunc(p.pending, func(a, b *slot) int { return compareIDs(a.ID, b.ID) })
}

func TestDueEntriesWaitOnlyForTheirWakes(t *testing.T) {
	for _, held := range []int{0, shortList + pageSize} {
		withDue(t, 0, 50, func(t *testing.T, s *slotted) {
			s.length = held
			_, err := s.join(t, "busy", 1).Read(t.Context(), held, 0)
			require.NoError(t, err)
			s.park(300).pause = 30 * time.Millisecond

			began := time.Now()
			s.complete(300)
			require.Equal(t, 60*time.Millisecond, time.Since(began), "beside %d pending entries", held)
			require.LessOrEqual(t, s.visited, pageSize+300)
		})
	}
}

func TestNewEntriesTakeTurnsWithDueOnes(t *testing.T) {
	withDue(t, 0, 2, func(t *testing.T, s *slotted) {
		s.park(300)
		s.length += 300
		require.Equal(t, slices.Repeat([]int{2, 2, 1, 1}, 150), s.complete(600))
	})
}

func TestWakesThatYieldNothingDoNotStarveNewEntries(t *testing.T) {
	withDue(t, 0, 2, func(t *testing.T, s *slotted) {
		s.park(300).vanished = true
		s.length += 10
		require.Equal(t, slices.Repeat([]int{1}, 10), s.complete(10))
	})
}

func TestABacklogOfDueEntriesDoesNotStarveAnExpiredOne(t *testing.T) {
	withDue(t, 1, 2, func(t *testing.T, s *slotted) {
		s.park(10_000).pause = 100 * time.Millisecond
		s.release(s.reserve())

		s.complete(1200)
		require.NotEqual(t, "1-0", s.pending[0].ID)
	})
}

func TestSlowDueEntriesLeaveALongPassItsPace(t *testing.T) {
	withDue(t, 0, 1, func(t *testing.T, s *slotted) {
		s.length = shortList + pageSize
		_, err := s.join(t, "busy", 1).Read(t.Context(), s.length, 0)
		require.NoError(t, err)
		running := slices.Clone(s.pending[:len(s.pending)-1])
		last := s.pending[len(s.pending)-1]
		last.since = time.Now().Add(-2 * ttr)
		s.c.scan.spread = true
		s.park(10_000)

		for range 11 { // the 100 entries of a wake take longer than the pass
			s.run(10, 200*time.Millisecond)
			for _, renewed := range running {
				renewed.since = time.Now()
			}
		}
		require.Equal(t, "me", last.Consumer)
	})
}
