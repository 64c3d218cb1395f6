package queue

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/internal/rules"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// An incremental snapshot equals one taken all at once at its start, whichever requests are applied
// between its steps.
func TestIncrementalSnapshotIgnoresLaterChanges(t *testing.T) {
	for seed := range uint64(40) {
		r, rnd := newRig(t), rand.New(rand.NewPCG(seed, 1))
		ids := []int{20, 3 * captureStep}[bit(seed%8 == 0)]
		var submits []wire.Request
		for id := range ids {
			submits = append(submits, wire.Submit{Job: wire.Job{ID: fmt.Sprint(id), Queue: "q", Payload: fmt.Append(nil, id), Tries: 2, Priority: id % 3}})
		}
		r.apply(submits...)
		churn := func() {
			for range 60 {
				id := fmt.Sprint(rnd.IntN(ids + 5))
				finish := wire.Finish{ID: id, Token: 1, Failed: rnd.IntN(2) == 0, Output: []byte(id)}
				if j := r.Get(id); j != nil {
					finish.Token = j.Token
				}
				r.at = r.at.Add(time.Duration(rnd.IntN(60)) * time.Second)
				entry := Header{Now: r.at, Version: rules.Newest, Resume: rnd.IntN(100) == 0}.Append(nil)
				_, err := r.Apply(nil, []wire.Request{
					wire.Submit{Job: wire.Job{ID: id, Queue: "q", Payload: []byte(id)}, Since: r.at},
					wire.LeaseOnce{Lease: wire.Lease{Queue: "q", Worker: id, Count: 2, For: 10 * time.Minute}, ID: fmt.Sprint(rnd.IntN(4)), Confirm: true},
					finish, wire.Renew{ID: id, Token: finish.Token, For: time.Minute}, wire.Cancel{ID: id}, wire.Retry{ID: id},
					wire.Retain{Retention: wire.Retention{Done: wire.Keep + time.Duration(rnd.IntN(30)/29)*time.Minute}},
					wire.Bulk{Cancel: rnd.IntN(10) == 0, After: uint64(ids / 2)},
					wire.Snooze{ID: id, Token: finish.Token}, wire.Reschedule{ID: id, Due: r.at.Add(time.Minute)},
					wire.Submit{Job: wire.Job{ID: id, Queue: "q"}, Replace: fmt.Sprint(rnd.IntN(3))},
					wire.Limit{Queue: "q", QueueLimits: wire.QueueLimits{Running: rnd.IntN(20), Rate: 100}},
				}[rnd.IntN(12)].Append(entry))
				require.NoError(t, err)
			}
		}
		churn()
		var want, got bytes.Buffer
		require.NoError(t, r.Snapshot().Write(&want))
		steps := 0
		require.NoError(t, r.BeginSnapshot()(func(step func()) {
			churn()
			step()
			steps++
		}).Write(&got))
		require.Equal(t, want.String(), got.String(), "seed %d", seed)
		require.Greater(t, steps, ids/captureStep-1)
		require.Empty(t, r.captures.all)
	}
}
