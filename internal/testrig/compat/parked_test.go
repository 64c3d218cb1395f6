//go:build unix

package compat_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// The library in -source parks jobs, and this one counts, cancels and runs them. They stay on a live
// server instead of in a fixture, so a release is checked while it records its fixtures.
func TestParkedJobsRun(t *testing.T) {
	if _, err := os.Stat(filepath.Join(*source, "redis", "worker_park.go")); err != nil && *record != "" {
		t.Skip("releases before 0.12.0 park no jobs")
	}
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for i, kind := range []string{"snooze", "retry", "snooze", "retry"} {
		s.Text("XADD", "jobs", fmt.Sprint(i+1, "-0"), "kind", kind)
	}

	dir := t.TempDir() // outside this module, so that the program gets the library of -source
	write(t, dir, "main.go", read(t, "testdata/park", "main.go"))
	out, err := exec.Command("go", "run", "-C", *source, filepath.Join(dir, "main.go"), s.Addr()).CombinedOutput()
	require.NoError(t, err, "%s", out)

	c, err := redis.New(redis.Options{Addr: s.Addr()})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	w := redis.StreamWorker{Client: c, Options: redis.StreamOptions{Stream: "jobs", Group: "workers"}, Delete: true, MaxPause: time.Hour}

	found, err := w.Cancel(ctx, "4-0")
	require.NoError(t, err)
	require.True(t, found)
	status, err := w.Status(ctx)
	require.NoError(t, err)
	require.Equal(t, redis.StreamStatus{Entries: 3, Scheduled: 3}, status)

	var runs []string
	w.Handle = func(_ context.Context, j *redis.Job) error {
		runs = append(runs, fmt.Sprintf("%s %s %d", j.ID, j.Fields["kind"], j.Deliveries))
		if len(runs) == 3 {
			stop()
		}
		return nil
	}
	s.Int("ZUNIONSTORE", "{jobs}:later:workers", "1", "{jobs}:later:workers", "WEIGHTS", "0")
	require.NoError(t, w.Run(ctx))
	require.ElementsMatch(t, []string{"1-0 snooze 1", "2-0 retry 2", "3-0 snooze 1"}, runs)
}
