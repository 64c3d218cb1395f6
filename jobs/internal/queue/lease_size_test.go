package queue

import (
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/jobs/internal/room"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// The bound holds whatever the earlier requests take. Without such requests, a large bound is close.
func TestLeaseBoundOfMixedJobs(t *testing.T) {
	for seed := range uint64(tally.Count(3, 10)) {
		r, random := newRig(t), rand.New(rand.NewPCG(seed, 0))
		for i := range 200 {
			size := []int{1, 1, 1, 1, 3000, 150_000}[random.IntN(6)]
			require.NoError(t, r.submit(wire.Job{ID: strconv.Itoa(i), Queue: "q", Priority: random.IntN(3), Payload: make([]byte, size)}))
			if i%5 == 0 {
				r.apply(wire.Cancel{ID: strconv.Itoa(random.IntN(i + 1))})
			}
		}
		for r.Ready("q") {
			q, ahead := wire.Lease{Queue: "q", Count: 1 + random.IntN(6), For: time.Hour}, random.IntN(2)*4
			bound := r.LeaseBound(wire.LeaseNext{LeaseOnce: wire.LeaseOnce{Lease: q}}, ahead)
			for range random.IntN(ahead + 1) {
				r.lease("rival")
			}
			size := len(r.apply(q))
			require.LessOrEqual(t, size, bound.Bytes, "seed %d", seed)
			if ahead == 0 {
				require.LessOrEqual(t, bound.Bytes, max(smallLease, size+q.Count*recordOverhead), "seed %d", seed)
			}
		}
	}
}

func TestReplyAboveItsLimitIsNotBuilt(t *testing.T) {
	r, limit := newRig(t), 1000
	r.LimitReplies(func(string) int { return limit })
	require.NoError(t, r.submit(wire.Job{ID: "a", Queue: "q", Payload: make([]byte, 5000)}))
	q := wire.LeaseOnce{Lease: wire.Lease{Queue: "q", Worker: "w", Count: 1, For: time.Hour}, ID: "request"}
	limit = room.Needed(wire.ReadOK(r.apply(q)))
	require.Greater(t, limit, 5000)
	leased, err := wire.ReadJobs(r.apply(q))
	require.NoError(t, err)
	require.Len(t, leased, 1)
	require.Equal(t, 1, leased[0].Runs)
}
