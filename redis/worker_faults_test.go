package redis

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestWorkerReturnsPermanentErrors(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		setup   string
		outcome error
		want    string
	}{
		"password":    {"ACL SETUSER app resetpass >other", nil, "WRONGPASS"},
		"stream type": {"SET jobs text", nil, "WRONGTYPE"},
		"dead type":   {"SET " + deadJobs + " text", ErrDoNotRetry, "WRONGTYPE"},
		"XREADGROUP":  {"ACL SETUSER app -xreadgroup", nil, "NOPERM"},
		"XDEL":        {"ACL SETUSER app -xdel", nil, "NOPERM"},
		"XCLAIM":      {"ACL SETUSER app -xclaim", errJobFailed, "NOPERM"},
		"EVAL":        {"ACL SETUSER app -eval", ErrDoNotRetry, "NOPERM"},
		"XADD":        {"ACL SETUSER app -xadd", ErrDoNotRetry, "DeadStream"},
	} {
		t.Run(name, func(t *testing.T) {
			s, _ := withJobs(t, 1)
			s.Text("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all")
			s.Text(strings.Fields(test.setup)...)
			c := connect(t, Options{Addr: s.Addr(), Username: "app", Password: "secret"})
			ctx, cancel := context.WithTimeout(bg, time.Minute)
			defer cancel()
			w := workerOf(c, func(context.Context, *Job) error { return test.outcome })
			require.ErrorContains(t, w.Run(ctx), test.want)
			require.NoError(t, c.Close())
			require.ErrorIs(t, w.Run(ctx), fdengine.ErrClosed)
		})
	}
}

func TestWorkerReportsAMissingPassword(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Password: "secret"})
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	require.ErrorContains(t, workerOf(connect(t, Options{Addr: s.Addr()}), finishJob).Run(ctx), "NOAUTH")
}

func TestWorkerNeedsOnlyTheListedRights(t *testing.T) {
	skipOnCluster(t, "discovery needs further rights")
	s, _ := withJobs(t, 2)
	const rights = "+xreadgroup +xpending +xclaim +xack +xgroup|create +eval +xadd +xdel +multi +exec"
	s.Text(strings.Fields("ACL SETUSER app on >secret ~jobs ~jobs:dead " + rights)...)
	w := workerOf(connect(t, Options{Addr: s.Addr(), Username: "app", Password: "secret"}), func(_ context.Context, j *Job) error {
		return map[string]error{"0": errJobFailed}[j.Fields["n"]]
	})
	w.Tries, w.DeadStream = 2, ""
	runWorker(t, w)
	awaitEntries(t, s, "jobs", 0)
	require.Equal(t, 1, s.Int("XLEN", "jobs:dead"))
}

func TestWorkerWaitsForAFullServer(t *testing.T) {
	s, _ := withJobs(t, 1)
	s.Text("CONFIG", "SET", "maxmemory", "1")
	var log lockedBuffer
	o := logTo(&log)
	o.Addr = s.Addr()
	runWorker(t, workerOf(connect(t, o), finishJob))
	awaitWorker(t, func() bool { return strings.Contains(log.text(), "OOM") })
	s.Text("CONFIG", "SET", "maxmemory", "0")
	awaitEntries(t, s, "jobs", 0)
}

func TestWorkerGoesOnAfterAnEntryAboveMaxReply(t *testing.T) {
	s, admin := withJobs(t, 0)
	s.Text("XADD", "jobs", "*", "n", strings.Repeat("x", 2<<20))
	addJobs(t, admin, 0, 3)
	runWorker(t, workerOf(connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{MaxReply: 1 << 20}}), finishJob))
	awaitEntries(t, s, "jobs", 1)
}

// holdTwoJobs starts a worker with two jobs. After the call of finish, one succeeds and the other
// becomes a dead letter. No job may start twice.
func holdTwoJobs(t *testing.T, c *Client) (finish func()) {
	addJobs(t, c, 0, 2)
	held, finish := context.WithCancel(t.Context())
	var starts atomic.Int64
	w := workerOf(c, func(_ context.Context, j *Job) error {
		starts.Add(1)
		if j.Deliveries > 1 {
			t.Errorf("job %s was redelivered", j.ID)
		}
		<-held.Done()
		return map[string]error{"0": ErrDoNotRetry}[j.Fields["n"]]
	})
	w.Parallel = 3
	runWorker(t, w)
	awaitWorker(t, func() bool { return starts.Load() == 2 })
	return finish
}

func TestWorkerStoresOutcomesAfterAnOutage(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(*testing.T, *testserver.Redis) (end func()){
		"restart": func(_ *testing.T, s *testserver.Redis) func() {
			s.Text("SAVE")
			s.Kill9()
			return s.Restart
		},
		"NOREPLICAS": func(_ *testing.T, s *testserver.Redis) func() {
			s.Text("CONFIG", "SET", "min-replicas-to-write", "1")
			return func() { s.Text("CONFIG", "SET", "min-replicas-to-write", "0") }
		},
		"MISCONF": func(t *testing.T, s *testserver.Redis) func() {
			require.NoError(t, os.Mkdir(filepath.Join(s.Dir(), "dump.rdb"), 0o700))
			s.Text("CONFIG", "SET", "save", "3600 1")
			s.Text("BGSAVE")
			awaitWorker(t, func() bool { return strings.Contains(s.Text("INFO", "persistence"), "bgsave_status:err") })
			return func() { s.Text("CONFIG", "SET", "save", "") }
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, admin := withJobs(t, 0)
			var log lockedBuffer
			o := logTo(&log)
			o.Addr, o.Engine.MaxOutage = s.Addr(), testserver.ShortTimeout
			finish := holdTwoJobs(t, awaitConnected(t, connect(t, o)))
			end := begin(t, s)
			finish()
			awaitWorker(t, func() bool {
				return strings.Count(log.text(), "cannot store the outcome") == 2 && strings.Contains(log.text(), "cannot reserve")
			})
			end()
			addJobs(t, admin, 2, 1)
			awaitEntries(t, s, "jobs", 0)
			require.Len(t, deadLetters(t, s), 1)
		})
	}
}

func TestWorkerFollowsAFailover(t *testing.T) {
	t.Parallel()
	test := func(t *testing.T, o Options, old *testserver.Redis, replicas int, await func() (*testserver.Redis, time.Duration)) {
		c, err := Open(bg, o)
		require.NoError(t, err)
		t.Cleanup(func() { _ = c.Close(); <-c.Done() })
		finish := holdTwoJobs(t, c)
		require.NoError(t, old.Replicated(replicas))
		old.Kill9()
		finish()
		primary, _ := await()
		awaitEntries(t, primary, "jobs", 0)
		addJobs(t, c, 2, 5)
		awaitEntries(t, primary, "jobs", 0)
		require.Len(t, deadLetters(t, primary), 1)
	}
	t.Run("Sentinel", func(t *testing.T) {
		t.Parallel()
		s := testserver.StartSentinel(t)
		o := Options{Addrs: s.Addrs(), MasterName: testserver.PrimaryName}
		test(t, o, s.Nodes[0], 2, func() (*testserver.Redis, time.Duration) { return s.AwaitPrimary(s.Nodes[0]) })
	})
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		c, slot := testserver.StartCluster(t), int(cluster.Slot([]byte("jobs")))
		old := c.Master(slot)
		test(t, Options{Addrs: c.Addrs()}, old, 1, func() (*testserver.Redis, time.Duration) { return c.AwaitMaster(slot, old) })
	})
}
