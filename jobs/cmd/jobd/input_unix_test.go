//go:build unix

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

func TestCommandLineInput(t *testing.T) {
	t.Parallel()
	cluster := startNodes(t, 1, time.Second)
	c := cluster.connect()
	cli := func(t *testing.T, code int, line string) string {
		var out lockedBuffer
		require.Equal(t, code, run(append(strings.Fields(line), "--to", cluster.URL()), std{&out, &out}), "%s", &out)
		return out.String()
	}
	t.Run("an unknown state is an error", func(t *testing.T) {
		require.Contains(t, cli(t, exitFailed, "job list --state faild"), "want waiting")
	})
	t.Run("durations accept days", func(t *testing.T) {
		cli(t, exitDone, "job submit --id days --timeout 30d --delay 2d")
		j, err := c.Get(t.Context(), "days")
		require.NoError(t, err)
		require.Equal(t, 720*time.Hour, j.Timeout)
		require.WithinDuration(t, time.Now().Add(48*time.Hour), j.Due, time.Hour)
	})
	t.Run("a second queue or cluster is not dropped", func(t *testing.T) {
		for line, remedy := range map[string]string{
			"work --queue a --queue b":                        "use --queues",
			"work --queue a,b":                                "use --queues",
			"work --to jobd://127.0.0.1:1":                    "one cluster in one URL",
			"job retry --queue a --queue b":                   "once for each",
			"job cancel --queue a --queue b":                  "once for each",
			"job list --queue a --queue b":                    "once for each",
			"job cancel --all --state failed --state waiting": "once for each",
			"job cancel --request-id a --request-id b days":   "once for each",
			"job submit --id twice --queue a --queue b x":     "once for each",
			"job submit --id a --id twice x":                  "once for each",
			"job submit --id twice --to jobd://127.0.0.1:1 x": "one cluster in one URL",
			"queue pause q --to jobd://127.0.0.1:1":           "one cluster in one URL",
			"member list --to jobd://127.0.0.1:1":             "one cluster in one URL",
		} {
			args := append(strings.Fields(line), "--to", cluster.URL())
			if args[0] == "work" {
				args = append(args, "--", "no-such-program") // so that a worker that accepts the flags ends too
			}
			var out lockedBuffer
			assert.Equal(t, exitFailed, run(args, std{&out, &out}), line)
			assert.Contains(t, out.String(), remedy, line)
		}
		require.Contains(t, cli(t, exitFailed, "job get twice"), "no such job")
	})
	t.Run("a value may be repeated, and a setting overridden", func(t *testing.T) {
		cli(t, exitDone, "job submit --id same --id same --queue a --queue=a --timeout 1h --timeout 2h x --to "+cluster.URL())
		j, err := c.Get(t.Context(), "same")
		require.NoError(t, err)
		require.Equal(t, "a", j.Queue)
		require.Equal(t, 2*time.Hour, j.Timeout)
	})
	t.Run("queue lists may contain spaces", func(t *testing.T) {
		worker := cluster.role("work", "--queues", "q, r", "--no-retry-exit-code", "1", "--", "false")
		runToEnd(t, c, jobs.Job{ID: "a", Queue: "r"})
		await(t, "the run is logged", func() bool { return strings.Contains(worker.Output(), "do not retry, ended after ") })
	})
}

func TestACrontabEntryThatIsNotUTF8IsKeptWithAWarning(t *testing.T) {
	all, err := readCrontab(strings.NewReader("# caf\xe9\n@daily q café\n@daily q caf\xe9\n"))
	require.NoError(t, err)
	require.Empty(t, all[0].warnings)
	require.Contains(t, strings.Join(all[1].warnings, ""), "line 3: not valid UTF-8")
	require.Equal(t, "caf\xe9", string(all[1].payload))
}
