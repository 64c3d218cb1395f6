package stream

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// slotted is a worker that always has the same number of free slots. It is its consumer's Group, and
// records the size of each claim.
type slotted struct {
	worker
	free, lastTry int
	alone         chan struct{}
	parking       string
	cutAbove      int // if positive, a larger claim loses its reply
	claims        []int
}

func (s *slotted) Wanted() int                   { return s.free }
func (s *slotted) AwaitFree(context.Context) int { return s.free }
func (s *slotted) IsLastTry(deliveries int) bool { return deliveries == s.lastTry }
func (s *slotted) Alone() <-chan struct{}        { return s.alone }
func (s *slotted) Parking(id string) bool        { return id == s.parking }
func (*slotted) NextWake() (time.Time, bool)     { return time.Time{}, false }
func (*slotted) WakeMore(context.Context)        {}

func (s *slotted) Claim(ctx context.Context, c Claim) ([]Entry, error) {
	s.claims = append(s.claims, len(c.IDs))
	if s.cutAbove > 0 {
		s.loseClaim = len(c.IDs) > s.cutAbove
	}
	return s.view.Claim(ctx, c)
}

// withDue runs a test in a group whose entries have all expired after their first delivery.
func withDue(t *testing.T, due, free int, test func(*testing.T, *slotted)) {
	synctest.Test(t, func(t *testing.T) {
		m := &model{length: due}
		_, err := m.join(t, "gone", 1).Read(t.Context(), due, 0)
		require.NoError(t, err)
		time.Sleep(2 * ttr)
		s := &slotted{worker: m.join(t, "me", free), free: free}
		s.c.group = s
		s.c.Feed(s, true)
		s.c.joint.entrySize = 1 // as after a few claims
		test(t, s)
	})
}

// complete completes n jobs, going on after errors, and returns their delivery counts.
func (s *slotted) complete(n int) (deliveries []int) {
	for steps := 0; len(deliveries) < n; steps++ {
		require.Less(s.t, steps, 10*n)
		if r, _ := s.c.Next(s.t.Context()); r != nil {
			deliveries = append(deliveries, r.Deliveries)
			require.NoError(s.t, s.Ack(s.t.Context(), r.ID))
		}
	}
	return deliveries
}

func TestJointClaimTakesAtMost250(t *testing.T) {
	withDue(t, 600, 400, func(t *testing.T, s *slotted) {
		s.complete(600)
		require.Equal(t, []int{250, 250, 100}, s.claims)
	})
}

func TestJointClaimsTakeTurnsWithNewEntries(t *testing.T) {
	withDue(t, 100, 3, func(t *testing.T, s *slotted) {
		s.length += 100
		require.Equal(t, []int{2, 2, 2, 1, 1, 1, 2, 2, 2}, s.complete(9))
		s.free = 1
		require.Equal(t, []int{1, 1, 1, 2, 1}, s.complete(5))
	})
}

func TestBacklogGetsAsMuchTimeAsAJointClaim(t *testing.T) {
	withDue(t, 100, 2, func(t *testing.T, s *slotted) {
		s.length += 100
		s.afterClaim = func() { time.Sleep(80 * time.Millisecond) }
		require.Equal(t, []int{2, 2, 1, 1, 1, 1, 1, 1}, s.complete(8))
		time.Sleep(80 * time.Millisecond)
		require.Equal(t, []int{2, 2}, s.complete(2))
	})
}

func TestJointClaimSkipsALastTryAndAParking(t *testing.T) {
	withDue(t, 5, 10, func(t *testing.T, s *slotted) {
		s.lastTry, s.parking = 9, "4-0"
		s.pending[1].Deliveries, s.pending[2].Deliveries = 8, 5
		require.Equal(t, []int{2, 6, 2, 9}, s.complete(4))
		s.findNothingFor(ttr)
		require.Equal(t, []int{3, 1}, s.claims)
		s.parking = ""
		require.Equal(t, "4-0", s.reserve().ID)
	})
}

func TestCutJointClaimsSpendNoTryAndShrink(t *testing.T) {
	withDue(t, 400, 16, func(t *testing.T, s *slotted) {
		s.cutAbove = 4
		require.Equal(t, slices.Repeat([]int{2}, 400), s.complete(400))
		require.Equal(t, []int{16, 16, 8}, slices.DeleteFunc(s.claims, func(n int) bool { return n <= 4 }))
	})
}

func TestJointClaimHoldsAJobThatARivalReleased(t *testing.T) {
	withDue(t, 2, 2, func(t *testing.T, s *slotted) {
		s.beforeClaim = func() { s.pending[0].Deliveries++ }
		held, err := s.reserve().Touch(t.Context())
		require.NoError(t, err)
		require.True(t, held)
	})
}

func TestCloseUndoesAJointClaim(t *testing.T) {
	for _, lost := range []bool{false, true} {
		withDue(t, 3, 3, func(t *testing.T, s *slotted) {
			s.loseClaim, s.pending[1].Deliveries = lost, 7
			for len(s.claims) == 0 {
				_, _ = s.c.Next(t.Context())
			}
			require.NoError(t, s.c.Close(t.Context()))
			for i, want := range []int{1, 7, 1} {
				require.Equal(t, want, s.pending[i].Deliveries)
				require.Greater(t, time.Since(s.pending[i].since), ttr)
			}
		})
	}
}

func TestCloseUndoesAnInterruptedSingleClaim(t *testing.T) {
	withDue(t, 1, 1, func(t *testing.T, s *slotted) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		s.loseClaim, s.afterClaim = true, stop
		for ctx.Err() == nil {
			_, _ = s.c.Next(ctx)
		}
		require.NoError(t, s.c.Close(t.Context()))
		require.Equal(t, 1, s.pending[0].Deliveries)
	})
}

func TestNewEntriesPassRecoveredOnes(t *testing.T) {
	withDue(t, 0, 1, func(t *testing.T, s *slotted) {
		s.length = 100
		_, err := s.Read(t.Context(), 50, 0)
		require.NoError(t, err)
		require.Equal(t, []int{2, 1, 2, 1}, s.complete(4))
		s.alone = make(chan struct{})
		require.Equal(t, []int{1, 1, 1}, s.complete(3))
		s.alone = nil
		require.Equal(t, []int{2, 1}, s.complete(2))
	})
}

func TestFewRecoveredEntriesKeepTheOrder(t *testing.T) {
	withDue(t, 0, 1, func(t *testing.T, s *slotted) {
		s.length = 100
		_, err := s.Read(t.Context(), 3, 0)
		require.NoError(t, err)
		require.Equal(t, []int{2, 2, 2, 1}, s.complete(4))
	})
}

func TestReleaseStaysBelow3999Arguments(t *testing.T) {
	withDue(t, 0, 4100, func(t *testing.T, s *slotted) {
		s.length = 4100
		s.complete(1)
		require.NoError(t, s.c.Close(t.Context()))
		require.Equal(t, []int{3900, 199}, s.claims)
	})
}

func TestAJointClaimReportsTrimmedEntries(t *testing.T) {
	withDue(t, 3, 3, func(t *testing.T, s *slotted) {
		_, missed := s.reports()
		s.trimmed = 2
		require.Equal(t, "3-0", s.reserve().ID)
		require.Equal(t, []string{"1-0", "2-0"}, *missed)
	})
}

// keepsDeleted claims the deleted entry 1-0 as Redis 6.2 does, and returns it as the given entry.
type keepsDeleted struct {
	*view
	as Entry
}

func (k keepsDeleted) Claim(ctx context.Context, c Claim) ([]Entry, error) {
	entries, err := k.view.Claim(ctx, c)
	if len(entries) > 0 && entries[0].ID == "1-0" {
		entries[0] = k.as
	}
	return entries, err
}

func TestAJointClaimAcknowledgesADeletedEntryThatStaysPending(t *testing.T) {
	for _, as := range []Entry{{}, {ID: "1-0"}} {
		withDue(t, 2, 2, func(t *testing.T, s *slotted) {
			s.c.group = keepsDeleted{s.view, as}
			require.Equal(t, []string{"2-0"}, s.completeIDs(1))
			s.findNothingFor(2 * scanEvery)
			require.Empty(t, s.pending)
		})
	}
}

func TestAJointClaimListsAnOldPageAgain(t *testing.T) {
	withDue(t, 4, 2, func(t *testing.T, s *slotted) {
		s.complete(2)
		s.join(t, "rival", 1).reserve()
		time.Sleep(2 * ttr)
		require.Equal(t, []int{3, 2}, s.complete(2))
	})
}

func TestAnEntryThatWaitedLongForItsSlotIsClaimedAgain(t *testing.T) {
	for limit, wait := range map[time.Duration]time.Duration{maxSlotWait: maxSlotWait / 2, time.Hour: maxSlotWait} {
		withDue(t, 0, 2, func(t *testing.T, s *slotted) {
			s.c.ttr, s.length = limit, 2
			s.run(1, wait)
			require.Equal(t, "2-0", s.reserve().ID)
			require.Zero(t, time.Since(s.pending[0].since))
		})
	}
}

func TestEmptyReadsPauseBesideALastTry(t *testing.T) {
	withDue(t, 0, 2, func(t *testing.T, s *slotted) {
		s.alone = make(chan struct{})
		began := time.Now()
		for range 10 {
			_, err := s.c.Next(t.Context())
			require.NoError(t, err)
		}
		require.GreaterOrEqual(t, time.Since(began), 5*alonePoll)
	})
}

func TestAJointClaimSkipsAnEntryThatHasReachedItsLastTry(t *testing.T) {
	withDue(t, 5, 2, func(t *testing.T, s *slotted) {
		s.lastTry = 3
		s.complete(2)
		require.Equal(t, "3-0", s.pending[0].ID)
		s.pending[0].Deliveries++ // a rival has tried it since the listing
		time.Sleep(2 * ttr)
		s.claims = nil
		require.Equal(t, []int{2}, s.complete(1))
		require.Equal(t, []int{1}, s.claims)
	})
}
