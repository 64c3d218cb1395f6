package stream

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// unreleased returns the ids of the pending entries that no other consumer may claim yet.
func (m *model) unreleased() (ids []string) {
	for _, s := range m.pending {
		if time.Since(s.since) < Expiry(ttr) {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

func TestCloseReleasesTheEntriesOfALostRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 2}).join(t, "me", 2)
		w.withFaults().cutRead = func() { w.readUnseen(2) }
		w.fail()
		require.NoError(t, w.c.Close(t.Context()))
		require.Len(t, w.pending, 2)
		require.Empty(t, w.unreleased())
	})
}

func TestCloseReleasesRecoveredEntriesAboveClaimedOnes(t *testing.T) {
	withDue(t, 4, 4, func(t *testing.T, s *slotted) {
		s.length += 2 * maxResumed
		s.readUnseen(2 * maxResumed)
		require.Equal(t, "1-0", s.reserve().ID)
		require.NoError(t, s.c.Close(t.Context()))
		require.Equal(t, []string{"1-0"}, s.unreleased())
	})
}

func TestCloseCountsTheTrimmedEntriesThatItCannotRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 4}).join(t, "me", 4)
		w.run(1, 0)
		w.trimmed = 3
		require.ErrorContains(t, w.c.Close(t.Context()), "cannot release 2 of")
	})
}

// removing is a view that records the consumers that it is asked to remove.
type removing struct {
	*view
	names []string
}

func (r *removing) RemoveIfEmpty(_ context.Context, name string) error {
	r.names = append(r.names, name)
	return nil
}

func TestCloseRemovesTheClosedConsumerWhoseEntryItTook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &model{length: 2}
		closed := m.join(t, "closed", 2)
		closed.run(1, 0)
		require.NoError(t, closed.c.Close(t.Context()))

		w := m.join(t, "me", 1)
		group := &removing{view: w.view}
		w.c.group = group
		w.run(1, 0)
		require.NoError(t, w.c.Close(t.Context()))
		require.Equal(t, []string{"closed", "me"}, group.names)
	})
}

// The read may still run, and removing the consumer could then lose its entries.
func TestAConsumerWithALostReadStaysInTheGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{}).join(t, "me", 1)
		group := &removing{view: w.view}
		w.withFaults().cutRead = func() {}
		w.fail()
		w.c.group = group
		require.NoError(t, w.c.Close(t.Context()))
		require.Empty(t, group.names)
	})
}
