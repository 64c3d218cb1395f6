package redis

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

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
