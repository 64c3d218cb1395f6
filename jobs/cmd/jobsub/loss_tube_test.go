package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func readyJobs(t *testing.T, b *testserver.Process) int {
	return testserver.AskTubes(t, b.Addr()).Stat("stats", "current-jobs-ready")
}

func restart(b *testserver.Process) {
	b.Kill9()
	b.Restart()
}

func TestBeanstalkdThatRestartsEmptyDuringARun(t *testing.T) {
	t.Parallel()
	b := testserver.StartBeanstalkd(t)
	for _, args := range [][]string{{file(t, script("nnn|nn"))}, resuming(t, script("nnn|nn"))} {
		restart(b)
		// A job may meet the dead connection.
		args = append(args, "--to", "beanstalk://"+b.Addr()+"/in", "--retries", "3", "--rate", "20")
		s, errs := stepped(t, args, func() {
			require.Eventually(t, func() bool { return readyJobs(t, b) == 3 }, testWait, testPoll)
			restart(b)
		})

		require.Equal(t, exitFailed, s.Exit, errs)
		require.Regexp(t, "has restarted and has no binlog: lines 1-[23]\n", errs) // a reply can be lost too
		require.EqualValues(t, 5, *s.Lost+int64(readyJobs(t, b)))
	}
}

func TestBeanstalkdThatRestartsBetweenRuns(t *testing.T) {
	t.Parallel()
	for _, binlog := range [][]string{nil, {"-b", t.TempDir()}} {
		b := testserver.StartBeanstalkd(t, binlog...)
		args := append(resuming(t, script("nnnnn")), "--to", "beanstalk://"+b.Addr()+"/in")
		s, errs := submitForSummary(t, append(args, "--limit", "3")...)
		require.Zero(t, s.Exit, errs)
		restart(b)

		if binlog == nil {
			s, errs = submitForSummary(t, args...)
			require.Contains(t, s.Error, "lines 1-3", errs)
			require.Zero(t, readyJobs(t, b))
			args = append(args, "--maybe", "resend")
		}
		s, errs = submitForSummary(t, args...)
		require.Zero(t, s.Exit, errs)
		require.Equal(t, 5, readyJobs(t, b))

		restart(b)
		s, errs = submitForSummary(t, args...)
		require.Zero(t, s.Exit, "the load was complete: %s", errs)
	}
}
