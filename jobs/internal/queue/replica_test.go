package queue

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/jobs/internal/rules"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// This test covers cases that the model test omits: several queues, repeated and unconfirmed
// leases, timeouts and clock jumps.
func TestRepeatedRequestsRespectLimitsAndReplicasAgree(t *testing.T) {
	queues := []string{"q", "r"}
	for seed := range uint64(tally.Count(2, 5)) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		r := newRig(t)
		replica := New()
		pick := func(all ...time.Duration) time.Duration { return all[rnd.IntN(len(all))] }
		var sent []wire.Request
		for step := range 400 {
			at := fmt.Sprintf("seed %d, step %d", seed, step)
			id := fmt.Sprint(rnd.IntN(5))
			name := queues[rnd.IntN(2)]
			finish, request := wire.Finish{ID: id, Failed: rnd.IntN(4) > 0, Output: []byte(at)}, fmt.Sprint(step)
			if j := r.GetBrief(id); j != nil {
				finish.Token = j.Token
			}
			once := wire.LeaseOnce{Lease: wire.Lease{Queue: name, Worker: "w", Count: 2, For: pick(time.Second, time.Minute)}, ID: request, Confirm: rnd.IntN(2) == 0}
			all := append([]wire.Request{
				wire.Submit{Job: wire.Job{ID: id, Queue: name, Tries: 1 + rnd.IntN(3), Timeout: pick(0, time.Second)}, Since: r.at, Replace: request},
				once, wire.LeaseNext{LeaseOnce: once, Queues: queues}, wire.LeaseNext{LeaseOnce: once, Finish: &finish},
				wire.Renew{ID: id, Token: finish.Token, For: time.Second}, wire.Snooze{ID: id, Token: finish.Token, Delay: pick(0, time.Second)},
				wire.Reschedule{ID: id, Due: r.at.Add(pick(0, time.Second)), RequestID: request}, wire.RetryOnce{ID: id, RequestID: request},
				wire.Limit{Queue: name, QueueLimits: wire.QueueLimits{Running: rnd.IntN(3), Rate: float64(rnd.IntN(3))}, RequestID: request},
			}, sent[max(0, len(sent)-5):]...)
			q, gap := all[rnd.IntN(len(all))], pick(0, 0, 300*time.Millisecond, time.Second, pick(3*time.Second, -time.Second))
			sent, r.at = append(sent, q), r.at.Add(gap)
			entry := q.Append(Header{Now: r.at, Version: rules.Newest, Resume: gap < 0}.Append(nil))

			wasReady, wasRunning := map[string]bool{}, map[string]int{}
			for _, w := range r.Queues() {
				wasReady[w.Name], wasRunning[w.Name] = r.Ready(w.Name), w.Running
			}
			want, err := r.Apply(nil, entry)
			require.NoError(t, err)
			got, err := replica.Apply(nil, entry)
			require.NoError(t, err)
			require.Equal(t, string(want), string(got), at)
			events := r.Events()
			for _, w := range r.Queues() {
				if w.Limits.Running > 0 {
					require.LessOrEqual(t, w.Running, max(w.Limits.Running, wasRunning[w.Name]), at)
				}
				if !wasReady[w.Name] && r.Ready(w.Name) {
					require.Contains(t, events, wire.Event{Kind: wire.Work, Queue: w.Name}, at)
				}
			}
			if step%10 == 0 {
				replica = saved(t, replica)
				require.Equal(t, r.Queues(), replica.Queues(), at)
				require.Equal(t, r.StoredBytes(), replica.StoredBytes(), at)
			}
		}
		var want, got bytes.Buffer
		require.NoError(t, r.Snapshot().Write(&want))
		require.NoError(t, replica.Snapshot().Write(&got))
		require.Equal(t, want.String(), got.String(), "seed %d", seed)
	}
}
