package enqueue_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/redis"
)

// These tests check the rules of a worker's step for pending jobs. All use the queue "a".

func (r *setRig) entryOf(id string) string { return r.server.Text("HGET", streamOf("a")+":ids", id) }

// readAs lets another worker take all unread jobs.
func (r *setRig) readAs(consumer string) {
	r.server.Text("XGROUP", "CREATE", streamOf("a"), "workers", "0")
	require.NoError(r, second(r.server.Do("XREADGROUP", "GROUP", "workers", consumer, "STREAMS", streamOf("a"), ">")))
}

// claimAs makes a job pending for a consumer, which has last renewed it that long ago.
func (r *setRig) claimAs(consumer, id string, deliveries int, idle time.Duration) {
	require.NoError(r, second(r.server.Do("XCLAIM", streamOf("a"), "workers", consumer, "0", r.entryOf(id),
		"IDLE", fmt.Sprint(idle.Milliseconds()), "RETRYCOUNT", fmt.Sprint(deliveries), "JUSTID")))
}

// holders returns the consumer of each pending job.
func (r *setRig) holders() (consumers []string) {
	rows, err := r.server.Do("XPENDING", streamOf("a"), "workers", "-", "+", "100")
	require.NoError(r, err)
	for _, row := range rows.([]any) {
		consumers = append(consumers, row.([]any)[1].(string))
	}
	return consumers
}

// awaitTake adds a job and waits until it has succeeded, so a further step has taken jobs.
func (r *setRig) awaitTake() {
	require.NoError(r, r.enqueue(enqueue.Job{Queue: "a", ID: "next"}))
	r.await(func() bool { return r.server.Int("HEXISTS", streamOf("a")+":ids", "next") == 0 })
}

func hangUnlessNext(ctx context.Context, j *redis.Job) error {
	if j.ID == "next" {
		return nil
	}
	return hang(ctx, j)
}

func TestTheLastTriesOfOneQueueRunOneAtATime(t *testing.T) {
	for name, tries := range map[string]struct{ worker, job, last int }{
		"the worker's Tries": {2, 0, 2}, "their own Tries": {20, 2, 2}, "the default": {0, 0, 20},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSetRig(t)
			for _, id := range []string{"x", "y"} {
				require.NoError(t, r.enqueue(enqueue.Job{Queue: "a", ID: id, Tries: tries.job}))
			}
			r.readAs("crashed")
			r.claimAs("crashed", "x", tries.last, 2*time.Hour)
			r.claimAs("crashed", "y", tries.last, 2*time.Hour)

			r.worker.Tries, r.worker.TTR = tries.worker, time.Hour
			r.run(hangUnlessNext)
			r.awaitStarted(1)
			r.awaitTake()
			require.Equal(t, map[string][]int{"x": {tries.last + 1}, "next": {1}}, r.deliveries())
			require.Contains(t, r.holders(), "crashed")
		})
	}
}

func TestByDefaultAJobDoesNotExpireInSeconds(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	r.readAs("other")
	began := time.Now()
	r.claimAs("other", "a/0", 1, 10*time.Second)
	r.run(hangUnlessNext)
	r.awaitIdle()
	r.awaitTake()
	require.True(t, r.started() == 1 || time.Since(began) > 50*time.Second)
}

func TestAWorkerDoesNotTakeItsOwnExpiredJob(t *testing.T) {
	r := newSetRig(t)
	r.add(2, "a")
	r.worker.TTR = time.Hour
	r.run(func(ctx context.Context, j *redis.Job) error {
		if j.Deliveries > 1 {
			return nil
		}
		return hang(ctx, j)
	})
	r.awaitStarted(2)
	r.claimAs(r.holders()[0], "a/0", 1, 2*time.Hour)

	// A step that takes this job passes the other one first.
	require.NoError(t, r.worker.Queue("a").Pause(t.Context()))
	require.NoError(t, r.enqueue(enqueue.Job{Queue: "a", ID: "left"}))
	require.NoError(t, second(r.server.Do("XREADGROUP", "GROUP", "workers", "crashed", "STREAMS", streamOf("a"), ">")))
	r.claimAs("crashed", "left", 1, 2*time.Hour)
	require.NoError(t, r.worker.Queue("a").Resume(t.Context()))

	r.await(func() bool { return r.deliveries()["left"] != nil && r.server.Int("XLEN", streamOf("a")) <= 2 })
	require.Equal(t, map[string][]int{"a/0": {1}, "a/1": {1}, "left": {2}}, r.deliveries())
}

func TestALateFailureLeavesTheJobToItsHolder(t *testing.T) {
	for _, name := range []string{"another worker", "a later delivery"} {
		t.Run(name, func(t *testing.T) {
			r := newSetRig(t)
			r.add(1, "a")
			r.worker.TTR = time.Hour
			fail := make(chan struct{})
			r.run(func(ctx context.Context, j *redis.Job) error {
				select {
				case <-fail:
				case <-ctx.Done():
				}
				return reject(ctx, j)
			})
			r.awaitStarted(1)

			holder, deliveries := "other", 1
			if name == "a later delivery" {
				holder, deliveries = r.holders()[0], 2
			}
			r.claimAs(holder, "a/0", deliveries, 0)
			close(fail)
			r.await(func() bool {
				stats := r.client.Stats().Consumers
				return stats.ReservationsLost+stats.Deleted > 0
			})
			require.Empty(t, r.dead("a"))
			require.Equal(t, []string{holder}, r.holders())
		})
	}
}

func TestADueJobThatAnotherWorkerHoldsIsNotTaken(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	r.readAs("other")
	r.server.Int("ZADD", streamOf("a")+":later:workers", "1", r.entryOf("a/0")+" 0")

	r.worker.TTR = time.Hour
	r.run(hangUnlessNext)
	r.awaitTake()
	require.Equal(t, []string{"other"}, r.holders())
}

// The job of the lost reply comes after the running ones in the pending list, however many those are.
func TestALostReplyHandsBackNoRunningJob(t *testing.T) {
	const running = 2001
	r := newSetRig(t)
	var cut atomic.Bool
	link := relay.Start(t, r.server.Addr(), relay.Options{Direct: true, OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Replies, func(_ context.Context, data []byte) []byte {
			if !strings.Contains(string(data), "\r\nnext\r\n") || cut.Swap(true) {
				return data
			}
			l.Cut()
			return nil
		})
	}})
	r.worker.Client = connect(t, redis.Options{Addr: link.Addr()})
	r.worker.Parallel, r.worker.PerQueue = running+1, running+1
	r.worker.TTR = time.Hour
	r.add(running, "a")
	r.run(hangUnlessNext)
	r.awaitStarted(running)

	r.awaitTake()
	require.True(t, cut.Load())
	for id, deliveries := range r.deliveries() {
		require.Equal(t, []int{1}, deliveries, id)
	}
	require.EqualValues(t, running, r.status("a").Running)
}

// The removal of a consumer would remove its jobs from the pending list, and no worker would take them again.
func TestAStoppingWorkerLeavesTheJobsOfOthersPending(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	r.readAs("other")
	r.worker.TTR, r.worker.StopTimeout = time.Hour, time.Hour
	stop := r.run(succeed)
	r.awaitTake()
	stop()
	require.Equal(t, []string{"other"}, r.holders())
}

func TestAJobThatIsHandedBackPassesDueJobs(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	r.worker.Parallel = 1
	stop := r.run(hang)
	r.awaitStarted(1)

	// This job becomes due after the first was added, and before that is handed back.
	added, _, _ := strings.Cut(r.entryOf("a/0"), "-")
	require.NoError(t, r.enqueue(enqueue.Job{Queue: "a", ID: "due"}))
	require.NoError(t, second(r.server.Do("XREADGROUP", "GROUP", "workers", "other", "NOACK", "STREAMS", streamOf("a"), ">")))
	r.server.Int("ZADD", streamOf("a")+":later:workers", added+".5", r.entryOf("due")+" 0")
	stop()

	first := make(chan string, 2)
	r.run(func(_ context.Context, j *redis.Job) error {
		first <- j.ID
		return nil
	})
	r.awaitEmpty("a")
	require.Equal(t, "a/0", <-first)
}

func TestADeletedJobOfACrashedWorkerFreesItsPlace(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	r.readAs("crashed")
	r.claimAs("crashed", "a/0", 1, 2*time.Hour)
	r.server.Int("XDEL", streamOf("a"), r.entryOf("a/0"))
	require.NoError(t, r.worker.Queue("a").SetLimits(t.Context(), redis.Limits{Running: 1}))

	r.run(succeed)
	r.awaitTake()
	require.Empty(t, r.holders())
}
