//go:build unix

package compat_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/process"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// The library in -source leaves a set with jobs in each state. This one finds them all, and then shares the set with a
// worker of that library. As with the parked jobs, a release is checked while it records its fixtures.
func TestJobsOfASetRun(t *testing.T) {
	if _, err := os.Stat(filepath.Join(*source, "redis", "worker_set.go")); err != nil {
		t.Skip("releases before 0.18.0 have no sets")
	}
	s, dir := testserver.StartRedis(t, testserver.RedisOptions{}), t.TempDir()
	write(t, dir, "main.go", read(t, "testdata/set", "main.go"))
	program := filepath.Join(dir, "set")
	for _, cmd := range []*exec.Cmd{exec.Command("go", "build", "-C", *source, "-o", program, filepath.Join(dir, "main.go")), exec.Command(program, s.Addr())} {
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
	}

	c, err := redis.New(redis.Options{Addr: s.Addr()})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	worker := redis.QueueWorker{Client: c, Set: "hooks", Parallel: 1, TTR: 10 * time.Second}
	queue := worker.Queue("acme")
	for _, id := range []string{"scheduled", "parked", "retrying", "dead", "waiting", "unread"} {
		job, _, err := queue.Job(ctx, id)
		require.Equal(t, id, string(job.Payload()), err)
	}
	for _, id := range []string{"scheduled", "parked", "unread"} {
		found, err := queue.Reschedule(ctx, id, time.Now())
		require.True(t, found, err)
	}
	n, err := queue.RequeueAll(ctx)
	require.Equal(t, 1, n, err)

	want := []string{"scheduled 1", "parked 2", "retrying 2", "dead 1", "waiting 1", "unread 1"}
	p, err := enqueue.NewStream(c, enqueue.StreamOptions{Set: "hooks"})
	require.NoError(t, err)
	defer func() { _ = p.Close(); <-p.Done() }()

	var mu sync.Mutex
	var runs []string
	note := func(run string) {
		mu.Lock()
		defer mu.Unlock()
		runs = append(runs, run)
	}
	var working sync.WaitGroup
	other := exec.Command(program, s.Addr(), "work")
	process.KillWithParent(other)
	input, err := other.StdinPipe()
	require.NoError(t, err)
	output, err := other.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, other.Start())
	working.Go(func() {
		for lines := bufio.NewScanner(output); lines.Scan(); {
			note(lines.Text())
		}
		assert.NoError(t, other.Wait())
	})
	worker.Handle = func(_ context.Context, job *redis.Job) error {
		note(fmt.Sprint(job.ID, " ", job.Deliveries))
		if job.Task() == "flaky" && job.Deliveries == 1 {
			return redis.RetryAfter(100*time.Millisecond, nil)
		}
		return nil
	}
	working.Go(func() { assert.NoError(t, worker.Run(ctx)) })

	for i := range 300 {
		job := enqueue.Job{Queue: "acme", ID: fmt.Sprint(i), Task: []string{"flaky", "scheduled", "plain"}[i%3]}
		want = append(want, job.ID+" 1")
		switch job.Task {
		case "flaky":
			want = append(want, job.ID+" 2")
		case "scheduled":
			job.Due = time.Now().Add(300 * time.Millisecond)
		}
		_, err := p.Enqueue(ctx, job)
		require.NoError(t, err)
	}
	assert.EventuallyWithT(t, func(t *assert.CollectT) {
		status, err := queue.Status(ctx)
		assert.Zero(t, status, err)
	}, 2*time.Minute, 50*time.Millisecond)

	stop()
	require.NoError(t, input.Close())
	working.Wait()
	require.ElementsMatch(t, want, runs)
}
