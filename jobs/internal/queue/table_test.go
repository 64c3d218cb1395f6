package queue

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
)

// collidingIDs returns two ids with the same hash. The search takes about 80,000 attempts.
func collidingIDs() []string {
	seen := map[uint32]string{}
	for i := 0; ; i++ {
		id := "c" + strconv.Itoa(i)
		if other, ok := seen[hashID(id)]; ok {
			return []string{id, other}
		}
		seen[hashID(id)] = id
	}
}

func TestATableBehavesLikeAMapAndShrinks(t *testing.T) {
	rnd, special := rand.New(rand.NewPCG(1, 3)), append(collidingIDs(), "")
	jobs, model := newTable(0), map[string]*job{}
	for step := range tally.Count(15_000, 50_000) {
		id := strconv.Itoa(rnd.IntN(3000))
		if step%4 == 0 {
			id = special[rnd.IntN(len(special))]
		}
		require.Same(t, model[id], jobs.find(id))
		if j := model[id]; j == nil {
			model[id] = &job{id: id, index: uint64(step), state: waiting}
			jobs.add(model[id])
		} else if rnd.IntN(2) == 0 {
			jobs.forget(j)
			delete(model, id)
		}
		require.Equal(t, len(model), jobs.len())
	}
	for id := range model {
		jobs.forget(jobs.find(id))
	}
	require.Zero(t, jobs.len())
	require.LessOrEqual(t, len(jobs.slots), 256)
}
