package queue

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

func TestPriorityQueueMatchesSortedSlice(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	for _, disorder := range []int64{1, 5, 1000} {
		var model []*job
		l := newPriorityQueue(earlier)
		for step := range tally.Count(1500, 5000) {
			growing := step%500 < 200
			switch n := rnd.IntN(100); {
			case len(model) == 0 || n < 30 || growing && n < 70:
				j := &job{index: uint64(step), at: int64(step) + rnd.Int64N(disorder)}
				model = append(model, j)
				l.add(j)
			case n == 99:
				l.update(func(j *job) { j.at -= rnd.Int64N(disorder) })
			default:
				i := []int{0, len(model) - 1, rnd.IntN(len(model))}[n%3]
				l.remove(model[i])
				model = slices.Delete(model, i, i+1)
			}
			slices.SortFunc(model, func(a, b *job) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.index, b.index)) })
			require.Equal(t, len(model), l.len())
			require.LessOrEqual(t, len(l.sorted), 4*len(model), "holes must not accumulate")
			if len(model) > 0 {
				require.Same(t, model[0], l.first())
			}
		}
	}
}

// The default limit on the number of records is computed from these struct sizes.
func TestAJobStaysWithinItsSizeClass(t *testing.T) {
	require.LessOrEqual(t, int(unsafe.Sizeof(job{})), 112)
	require.LessOrEqual(t, int(unsafe.Sizeof(details{})), 80)
	require.LessOrEqual(t, int(unsafe.Sizeof(extras{})), 96)
}
