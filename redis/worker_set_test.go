package redis

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/queueset"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis/internal/worker"
)

func hooksOf(c *Client) *queueSet {
	return newQueueSet(QueueWorker{Client: c, Set: "hooks", Tries: 20, TTR: time.Minute})
}

func TestAnAnnouncementDuringALeaseIsKept(t *testing.T) {
	_, c := withJobs(t, 0)
	set := hooksOf(c)
	require.NoError(t, set.Announce(bg, "idle", "missing", "quiet"))
	first, err := set.Lease(bg, 10, time.Hour)
	require.NoError(t, err)

	require.NoError(t, set.Announce(bg, "idle", "missing"))
	require.NoError(t, set.Schedule(bg, first.Lease, map[string]time.Duration{"idle": time.Hour, "missing": -time.Second, "quiet": time.Hour}))
	next, err := set.Lease(bg, 10, time.Hour)
	require.NoError(t, err)
	require.Equal(t, []string{"idle", "missing"}, next.Announced)
}

func TestAnnounceAndRecheckTakeMoreQueuesThanOneCall(t *testing.T) {
	s, c := withJobs(t, 0)
	set := hooksOf(c)
	var queues []string
	for i := range 2 * (queueset.MaxAnnounced + 1) {
		queues = append(queues, strconv.Itoa(i))
	}

	require.NoError(t, set.Announce(bg, queues[:len(queues)/2]...))
	require.NoError(t, set.Recheck(bg, queues[len(queues)/2:]...))
	require.Equal(t, len(queues), s.Int("ZCARD", set.keys.Names()))
}

func TestACheckComparesEntryIDsAsNumbers(t *testing.T) {
	s, c := withJobs(t, 0)
	for queue, ids := range map[string][2]string{"sequence": {"1-9", "1-10"}, "time": {"9-1", "10-0"}} {
		key := "hooks:{" + queue + "}"
		s.Text("XADD", key, ids[1], "payload", "x")
		s.Text("XGROUP", "CREATE", key, "workers", ids[0])

		found, err := hooksOf(c).Check(bg, queue, false)
		require.NoError(t, err)
		require.True(t, found.Ready, queue)
	}
}

func TestACheckMissesNoExpiredJobBehindManyPendingOnes(t *testing.T) {
	s, c := withJobs(t, 0)
	const key = "hooks:{a}"
	for i := range 101 {
		s.Text("XADD", key, strconv.Itoa(i+1), "payload", "x")
	}
	s.Text("XGROUP", "CREATE", key, "workers", "0")
	rowsOf(t, s, "XREADGROUP", "GROUP", "workers", "other", "STREAMS", key, ">")
	rowsOf(t, s, "XCLAIM", key, "workers", "other", "0", "101-0", "IDLE", "3600000")

	found, err := hooksOf(c).Check(bg, "a", false)
	require.NoError(t, err)
	require.Equal(t, worker.Suspect, found.Expired)
}

func TestAQueueWorkerAsksForItsRightsBehindAKeyPrefix(t *testing.T) {
	skipOnCluster(t, "its user exists on one server")
	testserver.NeedVersion(t, 7, 0)
	s, _ := withJobs(t, 0)
	s.Text(strings.Fields("ACL SETUSER app on >secret ~shop:* +@all")...)
	c := connect(t, Options{Addr: s.Addr(), Username: "app", Password: "secret"})
	shop := c.WithInterceptors(Interceptor{Key: func(_ context.Context, key string) string { return "shop:" + key }})
	require.NoError(t, hooksOf(shop).checkRights(bg))
}

func TestDeadLeavesOutJobsThatDieMeanwhile(t *testing.T) {
	s, c := withJobs(t, 0)
	die := func() { s.Text("XADD", "hooks:{a}:dead", "*", "dead.group", "workers", "dead.id", "x") }
	for range 10 {
		die()
	}

	listed := 0
	for _, err := range hooksOf(c).options.Queue("a").Dead(bg) {
		require.NoError(t, err)
		listed++
		require.LessOrEqual(t, listed, 10)
		die()
	}
	require.Equal(t, 10, listed)
}

func TestALostTakeIsHandedBackAlthoughTheTryBeforeIsInDoubt(t *testing.T) {
	s, c := withJobs(t, 0)
	const key = "hooks:{a}"
	s.Text("XADD", key, "*", "payload", "x")
	queue := hooksOf(c).Open("a")
	step := func(step worker.Step) []worker.SetJob {
		stepped, err := queue.Step(bg, &step)
		require.NoError(t, err)
		return stepped.Jobs
	}

	began := time.Now()
	first := step(worker.Step{Want: 1})
	failed := []*worker.Outcome{{Job: first[0], Ending: worker.Retried, Repeated: true}}
	step(worker.Step{Outcomes: failed})
	awaitWorker(t, func() bool { return len(step(worker.Step{Want: 1})) == 1 })

	again := step(worker.Step{Outcomes: failed, Want: 1, DoubtSince: began, First: worker.Parked, Held: first})
	require.Len(t, again, 1)
	require.Equal(t, 2, again[0].Deliveries())
}

// The round trip is stated here, since that of a real worker depends on the machine.
func TestAStepCarriesABoundedNumberOfJobs(t *testing.T) {
	const jobs = 1300
	_, c := withJobs(t, 0)
	p := c.Pipeline()
	for range jobs {
		p.Do("XADD", "hooks:{a}", "*", "payload", "x")
	}
	require.NoError(t, p.Exec(bg))
	queue := hooksOf(c).Open("a")
	step := func(step worker.Step) worker.Stepped {
		stepped, err := queue.Step(bg, &step)
		require.NoError(t, err)
		return stepped
	}

	require.Equal(t, 256, len(step(worker.Step{Want: jobs}).Jobs))
	distant := step(worker.Step{Want: jobs, Latency: 30 * time.Millisecond}).Jobs
	require.Equal(t, 1000, len(distant))

	var failed []*worker.Outcome
	for _, j := range distant {
		failed = append(failed, &worker.Outcome{Job: j, Ending: worker.Retried})
	}
	require.Equal(t, 256, len(step(worker.Step{Outcomes: failed, Latency: 30 * time.Millisecond}).Results))
}

// Otherwise the place that an outcome frees would stay empty until the next check.
func TestAStepWithoutATakeReportsALimit(t *testing.T) {
	s, c := withJobs(t, 0)
	s.Text("XADD", "hooks:{a}", "*", "payload", "x")
	require.NoError(t, QueueWorker{Client: c, Set: "hooks"}.Queue("a").SetLimits(bg, Limits{Running: 1}))
	queue := hooksOf(c).Open("a")
	taken, err := queue.Step(bg, &worker.Step{Want: 1})
	require.NoError(t, err)

	ended, err := queue.Step(bg, &worker.Step{Outcomes: []*worker.Outcome{{Job: taken.Jobs[0], Ending: worker.Succeeded}}})
	require.NoError(t, err)
	require.True(t, ended.Limited)
}

// A job that the worker had left pending before the lost take has spent its try.
func TestALongOutageHandsBackOnlyTheJobsOfTheLostTake(t *testing.T) {
	s, c := withJobs(t, 0)
	const key = "hooks:{a}"
	set := hooksOf(c)
	s.Text("XGROUP", "CREATE", key, "workers", "0", "MKSTREAM")
	for _, job := range []struct{ id, idle string }{{"left before", "86400000"}, {"of the lost take", "3600000"}} {
		entry := s.Text("XADD", key, "*", "fd.id", job.id)
		rowsOf(t, s, "XREADGROUP", "GROUP", "workers", set.consumer, "STREAMS", key, ">")
		rowsOf(t, s, "XCLAIM", key, "workers", set.consumer, "0", entry, "IDLE", job.idle, "JUSTID")
	}

	stepped, err := set.Open("a").Step(bg, &worker.Step{Want: 2, DoubtSince: time.Now().Add(-time.Hour), First: worker.Parked})
	require.NoError(t, err)
	require.Len(t, stepped.Jobs, 1)
	require.Equal(t, "of the lost take", stepped.Jobs[0].ID())
	require.Equal(t, 1, stepped.Jobs[0].Deliveries())
}
