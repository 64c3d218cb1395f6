package stream

import (
	"context"
	"io"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/pool"
)

func TestCommonOriginKeepsOnlyWhatAllShare(t *testing.T) {
	a, b := new(pool.Conn), new(pool.Conn)
	for name, c := range map[string]struct {
		origins []*Origin
		want    Origin
	}{
		"one":                {[]*Origin{{a, "x"}}, Origin{a, "x"}},
		"equal":              {[]*Origin{{a, "x"}, {a, "x"}}, Origin{a, "x"}},
		"another connection": {[]*Origin{{a, "x"}, {b, "x"}, {a, "x"}}, Origin{nil, "x"}},
		"another history":    {[]*Origin{{a, "x"}, {a, "y"}, {a, "x"}}, Origin{a, ""}},
		"one unknown":        {[]*Origin{{a, "x"}, nil}, Origin{}},
	} {
		var all []*Reservation
		for _, origin := range c.origins {
			all = append(all, &Reservation{Entry: Entry{Origin: origin}})
		}
		require.True(t, c.want == CommonOrigin(all), name)
	}
}

// The jobs that are not asked about fill the pages of XPENDING.
func TestHeldFindsEachJobThatIsStillReserved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := (&model{length: 12}).join(t, "me", 1)
		var jobs []*Reservation
		for range w.length {
			jobs = append(jobs, w.reserve())
		}
		w.pending[2].Consumer = "rival"
		w.pending[5].Deliveries++
		require.NoError(t, w.Ack(t.Context(), jobs[7].ID))

		for asked := 1; asked < 1<<len(jobs); asked += 3 {
			var subset, want []*Reservation
			for i, r := range jobs {
				if asked>>i&1 == 0 {
					continue
				}
				subset = slices.Insert(subset, 0, r)
				if i != 2 && i != 5 && i != 7 {
					want = append(want, r)
				}
			}

			held, err := Held(t.Context(), subset)
			require.NoError(t, err)
			require.True(t, slices.Equal(want, held), "jobs %b", asked)
		}
	})
}

type unreachable struct{ Group }

func (unreachable) Pending(context.Context, Range) ([]Pending, error) { return nil, io.EOF }
func (unreachable) IsMissing(error) bool                              { return false }

func TestHeldReturnsTheErrorOfItsCommand(t *testing.T) {
	_, err := Held(t.Context(), []*Reservation{{member: member{group: unreachable{}}}})
	require.ErrorIs(t, err, io.EOF)
}
