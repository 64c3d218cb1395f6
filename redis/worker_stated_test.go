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

// A job whose handler states a time that the worker cannot keep runs no second time, and its letter names the remedy.
func TestWorkerThatCannotParkNamesTheRemedy(t *testing.T) {
	skipOnCluster(t, "its user lacks a cluster's rights")
	t.Parallel()
	deny := func(rules ...string) func(*testserver.Redis, *StreamWorker) {
		return func(s *testserver.Redis, _ *StreamWorker) {
			s.Text(append([]string{"ACL", "SETUSER", "default"}, rules...)...)
		}
	}
	for remedy, change := range map[string]func(*testserver.Redis, *StreamWorker){
		"needs StreamWorker.Delete": func(_ *testserver.Redis, w *StreamWorker) { w.Delete = false },
		"needs the key":             deny("resetkeys", "~jobs", "~"+deadJobs),
		"TIME, ZADD":                deny("-zadd"),
		"WRONGTYPE":                 func(s *testserver.Redis, _ *StreamWorker) { s.Text("SET", parkedJobs, "text") },
	} {
		t.Run(remedy, func(t *testing.T) {
			s, c := withJobs(t, 2)
			var runs atomic.Int32
			w := workerOf(c, func(_ context.Context, j *Job) error {
				runs.Add(1)
				return map[string]error{"0": RetryAfter(time.Hour, errJobFailed), "1": Snooze(time.Hour)}[j.Fields["n"]]
			})
			w.Options.TTR = 2 * time.Second
			change(s, &w)
			runWorker(t, w)

			awaitWorker(t, func() bool { return s.Int("XLEN", deadJobs) == 2 || runs.Load() > 2 })
			require.EqualValues(t, 2, runs.Load())
			require.Empty(t, pendingJobs(t, s))
			letters := deadLetters(t, s)
			require.Contains(t, letters[0], errJobFailed.Error())
			for _, letter := range letters {
				require.Contains(t, letter, remedy)
			}
		})
	}
}

// Without scripts there is no dead letter either, so Run ends and the job stays pending.
func TestWorkerWithoutScriptsKeepsAJobThatItCannotPark(t *testing.T) {
	skipOnCluster(t, "its user lacks a cluster's rights")
	s, _ := withJobs(t, 1)
	s.Text("ACL", "SETUSER", "default", "-eval")
	c, log := workerClient(t, s.Addr())

	require.ErrorContains(t, errorOfWorker(workerOf(c, retryInADay)), "NOPERM")
	require.Contains(t, log.text(), "and EVAL")
	require.Len(t, pendingJobs(t, s), 1)
}

func TestWorkerWithoutDeleteKeepsTimesWithinTheTTR(t *testing.T) {
	const pause = 1500 * time.Millisecond // above the default after a first try
	s, c := withJobs(t, 2)
	began := time.Now()
	waits := make(chan time.Duration, 2)
	w := workerOf(c, func(_ context.Context, j *Job) error {
		if j.Deliveries == 1 {
			return map[string]error{"0": RetryAfter(pause, nil), "1": Snooze(pause)}[j.Fields["n"]]
		}
		waits <- time.Since(began)
		return nil
	})
	w.Delete = false
	w.Options.TTR = 2 * time.Second
	runWorker(t, w)

	awaitWorker(t, func() bool { return len(waits) == 2 })
	require.GreaterOrEqual(t, min(<-waits, <-waits), pause)
	require.Zero(t, s.Int("XLEN", deadJobs))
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
