package enqueue_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/redis"
)

func TestAnOverdueJobPassesNoneThatWasDueBeforeIt(t *testing.T) {
	for name, queue := range map[string]struct {
		times   []string
		planned bool
	}{
		"the earlier one is parked": {[]string{"3", "2", "1", "4"}, true},
		"plain entries":             {[]string{"2", "1"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSetRig(t)
			r.worker.PerQueue = 1
			for _, due := range queue.times {
				entry := r.server.Text("XADD", streamOf("a"), "*", "fd.id", due, "fd.due", due)
				if queue.planned {
					r.server.Int("ZADD", streamOf("a")+":planned", due, entry)
				}
			}

			var got []string
			stop := r.run(func(_ context.Context, j *redis.Job) error {
				got = append(got, j.ID)
				return nil
			})
			r.awaitEmpty("a")
			stop()
			require.Equal(t, slices.Sorted(slices.Values(queue.times)), got)
		})
	}
}

func TestAJobThatIsNotDueUsesNoStartOfARate(t *testing.T) {
	r := newSetRig(t)
	require.NoError(t, r.worker.Queue("a").SetLimits(t.Context(), redis.Limits{PerSecond: 1e-4}))
	require.NoError(t, r.enqueue(enqueue.Job{Queue: "a", Due: time.Now().Add(time.Hour)}))
	r.add(1, "a")
	r.run(succeed)
	r.awaitStarted(1)
}

func TestUnreadJobsThatAnotherProgramHasRemovedHideNoWaitingOne(t *testing.T) {
	r := newSetRig(t)
	for i := range 3 {
		id := fmt.Sprint(i)
		require.NoError(t, r.enqueue(enqueue.Job{Queue: "a", ID: id, Due: time.Now().Add(time.Hour)}))
		r.server.Int("XDEL", streamOf("a"), r.server.Text("HGET", streamOf("a")+":ids", id))
	}
	r.add(3, "a")
	require.Len(t, r.ids("a", redis.Waiting), 3)
}

func TestAWorkerOfAVeryDistantServerTakesAtMostEightMiBInACall(t *testing.T) {
	const jobs, size = 64, 600 << 10
	r := newSetRig(t)
	r.addAll(jobs, func(int) enqueue.Job { return enqueue.Job{Payload: make([]byte, size)} })
	r.worker.Client = connect(t, redis.Options{Addr: relay.WithLatency(t, r.server.Addr(), 200*time.Millisecond)})
	r.worker.Parallel, r.worker.PerQueue = jobs, jobs
	r.run(hang)
	r.awaitStarted(jobs)
	require.Greater(t, r.calls("xreadgroup"), jobs*size/(8<<20))
}
