package redis

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// This file checks that a StreamWorker keeps its jobs through trims, crashes and a full server.

func TestATrimOfAckedEntriesSparesParkedJobs(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{Binary: testserver.ChooseRedis(t, testserver.Version{Major: 8, Minor: 2})})
	c := connect(t, Options{Addr: s.Addr()})
	addJobs(t, c, 0, 2)
	stop := runWorker(t, workerOf(c, func(_ context.Context, j *Job) error {
		return map[string]error{"0": RetryAfter(24*time.Hour, nil), "1": Snooze(time.Hour)}[j.Fields["n"]]
	}))
	awaitParked(t, s, 2)
	stop()

	require.Zero(t, s.Int("XTRIM", "jobs", "MAXLEN", "0", "ACKED"))
	endPauses(s)
	runWorker(t, workerOf(c, finishJob))
	awaitWorker(t, func() bool { return c.Stats().Consumers.Deleted == 2 })
}

func TestAJobIsPendingInTheSecondGroupOnlyWhileParked(t *testing.T) {
	s, c := withJobs(t, 1)
	id := s.Text("XADD", "jobs", "*", "n", "canceled")
	pending := func() []any { return rowsOf(t, s, "XPENDING", "jobs", "fullduplex:parked", "-", "+", "10") }
	w := workerOf(c, snoozeForLong)
	stop := runWorker(t, w)
	awaitParked(t, s, 2)
	stop()
	require.Len(t, pending(), 2)

	requireCanceled(t, w, id)
	require.Len(t, pending(), 1)

	endPauses(s)
	runWorker(t, workerOf(c, finishJob))
	awaitEntries(t, s, "jobs", 0)
	require.Empty(t, pending())
}

// The last job crashes its process on every try, while the others run. The first has failed before, and so is on
// the last of its Tries at the first crash. A closed client stands for the crash.
func TestACrashingJobTakesNoHealthyJobWithIt(t *testing.T) {
	const tries = 2
	s, _ := withJobs(t, 4)
	s.Text("XGROUP", "CREATE", "jobs", "workers", "0")
	rowsOf(t, s, "XREADGROUP", "GROUP", "workers", "replica", "COUNT", "1", "STREAMS", "jobs", ">")

	crashes := 0
	for s.Int("XLEN", "jobs") > 0 {
		require.LessOrEqual(t, crashes, tries+1)
		if runUntilCrash(t, s, tries, "3") {
			crashes++
		}
	}

	letters := deadLetters(t, s)
	require.Len(t, letters, 1)
	require.Contains(t, letters[0], " n 3]")
}

func TestACrashingJobWithOneTryRunsOnce(t *testing.T) {
	s, _ := withJobs(t, 1)
	require.True(t, runUntilCrash(t, s, 1, "0"))
	require.False(t, runUntilCrash(t, s, 1, "0"))
	require.Len(t, deadLetters(t, s), 1)
}

// runUntilCrash runs a worker with a fixed name until the stream is empty, or the job whose field n is poison has run.
func runUntilCrash(t *testing.T, s *testserver.Redis, tries int, poison string) (crashed bool) {
	c := patientClient(t, s)
	ctx, cancel := context.WithCancel(bg)
	var down atomic.Bool
	w := workerOf(c, func(_ context.Context, j *Job) error {
		if j.Fields["n"] != poison {
			time.Sleep(200 * time.Millisecond) // a shorter time would only spare it the crash
			return nil
		}
		_ = c.Close()
		down.Store(true)
		return nil
	})
	w.Options.Name = "replica"
	w.Tries, w.Parallel = tries, 4

	var running sync.WaitGroup
	running.Go(func() { _ = w.Run(ctx) }) // it fails after a crash
	defer running.Wait()
	defer cancel()
	awaitWorker(t, func() bool { return down.Load() || s.Int("XLEN", "jobs") == 0 })
	return down.Load()
}

func TestMoreTriesRunAJobWhoseLetterDidNotFit(t *testing.T) {
	s, _ := withJobs(t, 1)
	c, log := workerClient(t, s.Addr())
	w := workerOf(c, func(context.Context, *Job) error {
		s.Text("CONFIG", "SET", "maxmemory", "1")
		return errJobFailed
	})
	w.Options.Name = "fixed" // so the next worker takes the job at once
	w.Tries = 1
	stop := runWorker(t, w)
	awaitWorkerLog(t, log, errNoRoom.Error())
	stop()

	s.Text("CONFIG", "SET", "maxmemory", "0")
	w.Handle, w.Tries = finishJob, 20
	runWorker(t, w)
	awaitEntries(t, s, "jobs", 0)
	require.Empty(t, deadLetters(t, s))
}

// The keys of the last two rows were in the stream's slot in every release, so they keep their names.
func TestAWorkerWithAKeyPrefixKeepsItsKeysInOneSlot(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true})
	plain, err := NewCluster(Options{Addr: s.Addr()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = plain.Close(); <-plain.Done() })

	for _, tc := range []struct{ prefix, stream, base string }{
		{"shop:", "jobs", "shop:{shop:jobs}"},
		{"shop:", "{mail}", "shop:{mail}"},
		{"{shop}:", "jobs", "{shop}:{jobs}"},
	} {
		c := plain.WithInterceptors(Interceptor{Key: func(_ context.Context, key string) string { return tc.prefix + key }})
		parked := s.Text("XADD", tc.prefix+tc.stream, "*", "n", "parked")
		s.Text("XADD", tc.prefix+tc.stream, "*", "n", "dead")
		w := workerOf(c, func(_ context.Context, j *Job) error {
			return map[string]error{"parked": Snooze(time.Hour), "dead": ErrDoNotRetry}[j.Fields["n"]]
		})
		w.Options.Stream, w.DeadStream = tc.stream, ""
		stop := runWorker(t, w)
		awaitWorker(t, func() bool { return s.Int("EXISTS", tc.base+":later:workers")+s.Int("XLEN", tc.base+":dead") == 2 })
		stop()

		status, err := w.Status(bg)
		require.NoError(t, err)
		require.EqualValues(t, 1, status.Scheduled)
		require.EqualValues(t, 1, status.Dead)
		requireSettled(t, 1)(w.RequeueAll(bg))
		requireCanceled(t, w, parked)
	}
}

// With this setting, Redis 6.2 refuses a script's write after XPENDING. make matrix runs that version.
func TestWorkerWritesWhereScriptsAreReplicatedWhole(t *testing.T) {
	if since7() {
		t.Skip("the server replicates only the effects of scripts")
	}
	s, c := withJobs(t, 2)
	s.Text("CONFIG", "SET", "lua-replicate-commands", "no")
	w := workerOf(c, func(_ context.Context, j *Job) error { return map[string]error{"1": ErrDoNotRetry}[j.Fields["n"]] })
	stop := runWorker(t, w)
	awaitEntries(t, s, "jobs", 0)
	stop()
	require.Len(t, deadLetters(t, s), 1)
	require.Empty(t, rowsOf(t, s, "XINFO", "CONSUMERS", "jobs", "workers"), "a stopped worker leaves its group")

	s.Int("XGROUP", "CREATECONSUMER", "jobs", "workers", "host-ABCDEFGH")
	keeper := nameKeeper{client: c, options: w.Options}
	require.NoError(t, keeper.remove(bg, []string{"host-ABCDEFGH"}))
	require.Empty(t, rowsOf(t, s, "XINFO", "CONSUMERS", "jobs", "workers"))
}

func TestOnlyASnoozeMatchesErrSnoozed(t *testing.T) {
	require.ErrorIs(t, fmt.Errorf("limited: %w", Snooze(time.Minute)), ErrSnoozed)
	require.NotErrorIs(t, RetryAfter(time.Minute, nil), ErrSnoozed)
	require.NotErrorIs(t, errors.New(Snooze(time.Minute).Error()), ErrSnoozed)
}
