package redis

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/largest"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

const deadJobs = "{jobs}:dead"

var errJobFailed = errors.New("not an image")

func workerOf(c *Client, handle func(context.Context, *Job) error) StreamWorker {
	return StreamWorker{
		Client: c, Options: StreamOptions{Stream: "jobs", Group: "workers", TTR: time.Hour},
		Handle: handle, DeadStream: deadJobs, Delete: true,
	}
}

func finishJob(context.Context, *Job) error { return nil }
func rejectJob(context.Context, *Job) error { return ErrDoNotRetry }

// runWorker runs w until stop is called or the test ends. Run must return nil, and only then.
func runWorker(t *testing.T, w StreamWorker) (stop func()) {
	ctx, cancel := context.WithCancel(bg)
	var running sync.WaitGroup
	running.Go(func() {
		assert.NoError(t, w.Run(ctx))
		assert.Error(t, ctx.Err())
	})
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

func awaitWorker(t *testing.T, done func() bool) {
	t.Helper()
	require.Eventually(t, func() bool { return t.Failed() || done() }, time.Minute, 10*time.Millisecond)
}

// awaitEntries waits until the stream has n entries. It fails only if the stream comes no closer to that for a minute,
// because a backlog takes many round trips, and a busy machine delays each.
func awaitEntries(t *testing.T, s *testserver.Redis, key string, n int) {
	t.Helper()
	closest, progressed := math.MaxInt, time.Now()
	for !t.Failed() {
		have := s.Int("XLEN", key)
		if have == n {
			return
		}
		if distance := max(have-n, n-have); distance < closest {
			closest, progressed = distance, time.Now()
		}

		// Each poll dials the server, so the pause grows during a long wait.
		waited := time.Since(progressed)
		require.Less(t, waited, time.Minute, "%s has %d entries, and not %d", key, have, n)
		time.Sleep(min(10*time.Millisecond+waited/8, 100*time.Millisecond))
	}
}

func rowsOf(t *testing.T, s *testserver.Redis, command ...string) []any {
	reply, err := s.Do(command...)
	require.NoError(t, err)
	return reply.([]any)
}

func pendingJobs(t *testing.T, s *testserver.Redis) []any {
	return rowsOf(t, s, "XPENDING", "jobs", "workers", "-", "+", "1000")
}

// deadLetters returns the fields and values of each dead letter as text.
func deadLetters(t *testing.T, s *testserver.Redis) (letters []string) {
	for _, entry := range rowsOf(t, s, "XRANGE", deadJobs, "-", "+") {
		letters = append(letters, fmt.Sprint(entry.([]any)[1]))
	}
	return letters
}

func TestWorkerNamesInvalidOptions(t *testing.T) {
	t.Parallel()
	err := StreamWorker{
		Options:  StreamOptions{Stream: "jobs", Batch: -1, TTR: -1},
		Parallel: -1, Tries: -1, DeadStream: "jobs", Timeout: -1, Grace: -1, StopTimeout: -1,
	}.Run(bg)
	for _, option := range strings.Fields("Client Handle Group Batch TTR Parallel Tries DeadStream Timeout Grace StopTimeout") {
		require.ErrorContains(t, err, " "+option)
	}
}

func TestWorkerCompletesEachJobOnce(t *testing.T) {
	t.Parallel()
	for deletes, left := range map[bool]int{false: 200, true: 0} {
		t.Run(fmt.Sprint("Delete ", deletes), func(t *testing.T) {
			s, c := withJobs(t, 200)
			var starts atomic.Int64
			w := workerOf(c, func(_ context.Context, j *Job) error {
				starts.Add(1)
				if j.Fields["n"] == "7" {
					return ErrDoNotRetry
				}
				return nil
			})
			w.Parallel, w.Delete = 8, deletes
			stop := runWorker(t, w)
			awaitWorker(t, func() bool { return starts.Load() >= 200 })
			stop()
			require.EqualValues(t, 200, starts.Load())
			require.Equal(t, left, s.Int("XLEN", "jobs"))
			require.Len(t, deadLetters(t, s), 1)
			require.EqualValues(t, 1, c.Stats().Consumers.Dead)
			require.Empty(t, pendingJobs(t, s))
			require.Empty(t, rowsOf(t, s, "XINFO", "CONSUMERS", "jobs", "workers"))
		})
	}
}

func TestWorkerReadsForItsIdleSlots(t *testing.T) {
	t.Parallel()
	for batch, pending := range map[int]int{0: 4, 10: 9} {
		t.Run(fmt.Sprint("Batch ", batch), func(t *testing.T) {
			s, c := withJobs(t, 30)
			var starts atomic.Int64
			w := workerOf(c, func(_ context.Context, j *Job) error {
				starts.Add(1)
				if j.Fields["n"] != "0" {
					<-t.Context().Done()
				}
				return nil
			})
			w.Parallel, w.Options.Batch = 4, batch
			runWorker(t, w)
			awaitWorker(t, func() bool { return starts.Load() == 5 })
			require.Len(t, pendingJobs(t, s), pending)
		})
	}
}

func TestWorkerTakesNoRunningJobOfItsHost(t *testing.T) {
	_, c := withJobs(t, 2)
	started := make(chan string, 4)
	w := workerOf(c, func(_ context.Context, j *Job) error {
		started <- j.Fields["n"]
		<-t.Context().Done()
		return nil
	})
	for _, want := range []string{"0", "1"} {
		runWorker(t, w)
		require.Equal(t, want, <-started)
	}
}

func TestWorkerStopSpendsNoTry(t *testing.T) {
	_, c := withJobs(t, 1)
	for range 3 {
		deliveries := make(chan int, 1)
		w := workerOf(c, func(ctx context.Context, j *Job) error {
			deliveries <- j.Deliveries
			<-ctx.Done()
			assert.ErrorIs(t, context.Cause(ctx), ErrStopped)
			return ctx.Err()
		})
		w.Parallel, w.StopTimeout = 2, 1
		stop := runWorker(t, w)
		require.Equal(t, 1, <-deliveries)
		stop()
	}
}

func TestWorkerGivesUpOnBadHandlers(t *testing.T) {
	t.Parallel()
	for reason, fail := range map[string]func() error{
		"not an image": func() error { return errJobFailed },
		"a bug":        func() error { panic("a bug") },
		"Goexit":       func() error { runtime.Goexit(); return nil },
		"nil pointer":  func() error { return (*fs.PathError)(nil) },
	} {
		t.Run(reason, func(t *testing.T) {
			s, c := withJobs(t, 0)
			s.Text("XADD", "jobs", "1-0", "a", "", "dead.id", "earlier", "z", "\x00\r\n")
			var starts atomic.Int64
			w := workerOf(c, func(_ context.Context, j *Job) error {
				starts.Add(1)
				j.ID = "changed"
				clear(j.Fields)
				return fail()
			})
			w.Tries = 2
			runWorker(t, w)
			awaitEntries(t, s, "jobs", 0)
			require.EqualValues(t, 2, starts.Load())
			require.Regexp(t, `^\[\[a  dead.error .*`+reason+`.* dead.group workers dead.id 1-0 z \x00\r\n]]$`, fmt.Sprint(deadLetters(t, s)))
		})
	}
}

func TestWorkerCancelsAJobThatWasTaken(t *testing.T) {
	s, c := withJobs(t, 1)
	causes := make(chan error, 1)
	w := workerOf(c, func(ctx context.Context, j *Job) error {
		for ctx.Err() == nil { // a renewal that is under way can take the job back
			s.Text("XCLAIM", "jobs", "workers", "rival", "0", j.ID)
			time.Sleep(50 * time.Millisecond)
		}
		causes <- context.Cause(ctx)
		<-t.Context().Done()
		return ErrDoNotRetry
	})
	w.Options.TTR, w.Grace = time.Second, time.Hour
	runWorker(t, w)
	require.ErrorIs(t, <-causes, ErrReservationLost)
}

func TestWorkerAcceptsTheLargestOptions(t *testing.T) {
	s, c := withJobs(t, 0)
	w := workerOf(c, func(ctx context.Context, _ *Job) error { return ctx.Err() })
	w.Parallel, w.Tries = math.MaxInt, math.MaxInt
	largest.Durations(t, w, func(t *testing.T, w StreamWorker, _ string) {
		addJobs(t, c, 0, 2)
		runWorker(t, w)
		awaitEntries(t, s, "jobs", 0)
	})
}
