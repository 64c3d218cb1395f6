package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/wire"
)

var onTheMinute = flag.Bool("schedule.minute", false, "wait until an entry is due before the scheduler is killed")

// connect returns a client after every node has caught up with the log. Until then, the cluster
// might not survive the loss of one node.
func (c *nodes) connect() *jobs.Client {
	client := testnode.Connect(c.t, jobs.Options{Addrs: c.addrs})
	testnode.Mark(c.t, client, c.addrs)
	return client
}

// role starts the jobd subcommand args[0], such as work or api, as a process that connects to the
// cluster.
func (c *nodes) role(args ...string) daemon {
	return startJobd(c.t, append([]string{args[0], "--to", c.URL()}, args[1:]...)...)
}

func await(t testing.TB, what string, is func() bool) {
	require.Eventually(t, is, time.Minute, 10*time.Millisecond, what)
}

func TestJobsSurviveKilledPrimaryAndKilledWorker(t *testing.T) {
	t.Parallel()
	cluster := startNodes(t, 3, time.Second)
	c := cluster.connect()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	held := cluster.role("work", "--name", "first", "--lease", "1s", "--", "sleep", "100")
	_, err := c.Submit(ctx, wire.Job{ID: "long", Queue: "default"})
	require.NoError(t, err)
	var before *wire.Record
	await(t, "a worker has the job", func() bool {
		before, err = c.Get(ctx, "long")
		return err == nil && before.State == wire.Running
	})

	const all = 5_000
	n := 0
	for s, err := range c.SubmitAll(ctx, func(yield func(wire.Job) bool) {
		for i := range all {
			if i == all/2 {
				cluster.primary().Process().Kill()
			}
			if !yield(wire.Job{ID: fmt.Sprint(i), Queue: "stream"}) {
				return
			}
		}
	}) {
		require.NoError(t, err, s.ID)
		n++
	}
	require.Equal(t, all, n)
	n = 0
	for _, err := range c.All(ctx, wire.List{Queue: "stream", Count: wire.MaxCount}) {
		require.NoError(t, err)
		n++
	}
	require.Equal(t, all, n, "each exists once")
	await(t, "the worker is known to the new primary", func() bool {
		s, err := c.Stats(ctx)
		require.NoError(t, err)
		return len(s.Members) == 1 && s.Members[0].Name == "first"
	})

	held.Kill()
	cluster.role("work", "--name", "second", "--", "sh", "-c", "cat; echo $JOBD_ID run $JOBD_RUN")
	await(t, "another worker has done the job", func() bool {
		j, err := c.Get(ctx, "long")
		require.NoError(t, err)
		return j.State == wire.Done && j.Worker == "second" && strings.HasPrefix(string(j.Output), "long run ")
	})
	require.ErrorIs(t, c.Done(ctx, before, nil), wire.Stale, "the first worker comes too late")
}

func TestAnEntryRunsOnceDespiteKilledSchedulerAndPrimary(t *testing.T) {
	cluster := startNodes(t, 3, time.Second)
	c := cluster.connect()
	const entry = "* * * * * q payload\n"
	crontab := func(name, text string) string {
		name = filepath.Join(t.TempDir(), name)
		require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
		return name
	}
	file := crontab("first", entry)
	scheduler := cluster.role("schedule", file)
	due := time.Now().Round(time.Minute) // a scheduler that starts within 30 s still submits this minute's run
	if *onTheMinute {
		due = time.Now().Truncate(time.Minute).Add(time.Minute)
		time.Sleep(time.Until(due))
	}
	scheduler.Kill()
	cluster.primary().Process().Kill()
	// Each crontab has a marker entry after the tested one. The marker's job shows that the
	// scheduler has submitted the tested entry.
	require.NoError(t, os.WriteFile(file, []byte(entry+"* * * * * again\n"), 0o600))
	cluster.role("schedule", file)
	cluster.role("schedule", crontab("second", entry+"* * * * * other\n"))
	jobsOf := func(queue string) (n int) {
		for j, err := range c.All(t.Context(), wire.List{Queue: queue}) {
			require.NoError(t, err)
			if j.Due.Equal(due) {
				n++
			}
		}
		return n
	}
	await(t, "both schedulers have submitted", func() bool { return jobsOf("again") == 1 && jobsOf("other") == 1 })
	require.Equal(t, 1, jobsOf("q"))
}
