package redis

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func retryInADay(context.Context, *Job) error { return RetryAfter(24*time.Hour, errJobFailed) }

func parkedForADay(s *testserver.Redis) int {
	in := func(d time.Duration) string { return fmt.Sprint(time.Now().Add(d).UnixMilli()) }
	return s.Int("ZCOUNT", parkedJobs, in(23*time.Hour), in(25*time.Hour))
}

func TestWorkerWithDeleteKeepsEachStatedTime(t *testing.T) {
	s, c := withJobs(t, 3)
	w := workerOf(c, func(_ context.Context, j *Job) error {
		return map[string]error{"0": RetryAfter(24*time.Hour, nil), "1": Snooze(24 * time.Hour), "2": errJobFailed}[j.Fields["n"]]
	})
	w.Backoff = func(int, error) time.Duration { return 24 * time.Hour }
	stop := runWorker(t, w)
	awaitParked(t, s, 3)
	stop()
	require.Equal(t, 3, parkedForADay(s))

	endPauses(s)
	runWorker(t, workerOf(c, finishJob))
	awaitEntries(t, s, "jobs", 0)
}

func TestWorkerThatCannotParkNamesTheRemedy(t *testing.T) {
	skipOnCluster(t, "its user lacks a cluster's rights")
	t.Parallel()
	for remedy, change := range map[string]func(*testserver.Redis, *StreamWorker){
		"needs StreamWorker.Delete": func(_ *testserver.Redis, w *StreamWorker) { w.Delete = false },
		"needs the key":             func(s *testserver.Redis, _ *StreamWorker) { s.Text("ACL", "SETUSER", "default", "resetkeys", "~jobs") },
		"TIME, ZADD":                func(s *testserver.Redis, _ *StreamWorker) { s.Text("ACL", "SETUSER", "default", "-zadd") },
		"and EVAL":                  func(s *testserver.Redis, _ *StreamWorker) { s.Text("ACL", "SETUSER", "default", "-eval") },
		"cannot park a job":         func(s *testserver.Redis, _ *StreamWorker) { s.Text("SET", parkedJobs, "text") },
	} {
		t.Run(remedy, func(t *testing.T) {
			s, _ := withJobs(t, 1)
			c, log := workerClient(t, s.Addr())
			w := workerOf(c, retryInADay)
			change(s, &w)
			runWorker(t, w)
			awaitWorkerLog(t, log, remedy)
			awaitWorker(t, func() bool { return c.Stats().Consumers.Released == 1 })
			require.Len(t, pendingJobs(t, s), 1)
		})
	}
}

func TestWorkerAsksForItsRightsToParkWithoutADenial(t *testing.T) {
	skipOnCluster(t, "its user lacks a cluster's rights")
	if !testserver.RedisVersion().AtLeast(7, 0) {
		t.Skip("the server cannot be asked for a user's rights")
	}
	s, _ := withJobs(t, 1)
	s.Text(strings.Fields("ACL SETUSER app on >secret ~jobs +@all")...)
	c := connect(t, Options{Addr: s.Addr(), Username: "app", Password: "secret"})
	q := &workerQueue{options: workerOf(c, nil)}

	require.ErrorContains(t, q.CheckParking(bg), parkedJobs)
	woken, err := q.Wake(bg)
	require.NoError(t, err)
	require.Zero(t, woken)
	require.Empty(t, rowsOf(t, s, "ACL", "LOG"))

	s.Text("ACL", "SETUSER", "app", "~"+parkedJobs)
	require.Error(t, q.CheckParking(bg), "a denial is believed for a while")
	q.parking.asked = q.parking.asked.Add(-askAgainAfter)
	require.NoError(t, q.CheckParking(bg))
}

// A paused write on the shared connection would hold up the reads behind it.
func TestAnIdleWorkerSendsNoWriteInAPause(t *testing.T) {
	skipOnCluster(t, "a pause is for one server")
	s, c := withJobs(t, 0)
	s.Int("ZADD", parkedJobs, fmt.Sprint(time.Now().Add(time.Hour).UnixMilli()), "1-0 0")
	q := &workerQueue{options: parkingWorker(c, nil)}
	s.Text("CLIENT", "PAUSE", "600000", "WRITE")
	defer s.Text("CLIENT", "UNPAUSE")

	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	_, err := q.Wake(ctx)
	require.NoError(t, err)
}

func TestAJobThatIsGivenUpOnAFullServerRunsNoMore(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{"same worker": "no image", "another worker": "given up earlier"} {
		t.Run(name, func(t *testing.T) {
			s, _ := withJobs(t, 1)
			c, log := workerClient(t, s.Addr())
			var runs atomic.Int32
			w := workerOf(c, func(context.Context, *Job) error {
				runs.Add(1)
				s.Text("CONFIG", "SET", "maxmemory", "1")
				return fmt.Errorf("no image: %w", ErrDoNotRetry)
			})
			w.Options.TTR = time.Second
			stop := runWorker(t, w)
			awaitWorker(t, func() bool { return strings.Count(log.text(), errNoRoom.Error()) >= 2 })

			if name == "another worker" {
				stop()
				w.Tries = 1000
				runWorker(t, w)
			}
			s.Text("CONFIG", "SET", "maxmemory", "0")
			awaitEntries(t, s, deadJobs, 1)
			require.Contains(t, deadLetters(t, s)[0], want)
			require.EqualValues(t, 1, runs.Load())
		})
	}
}
