package main

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/server"
)

func TestSecondHeaderAdviceLeadsToTheRightJobs(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for head, remedy := range map[string]string{"nr,age\nCase number,Age in years\n": "skip it", "Members,All regions\nnr,age\n": "take its names"} {
		s.Text("FLUSHALL")
		args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", namedFile(t, "in.csv", head+"1,31\n2,32\n")}
		code, _, errs := jobsub("", args...)
		require.Equal(t, exitFailed, code, errs)
		advice := regexp.MustCompile(remedy + ` with (--\S+) (\d)`).FindStringSubmatch(errs)
		require.NotNil(t, advice, errs)
		code, _, errs = jobsub("", append(args, advice[1], advice[2], "--quiet")...)
		require.Zero(t, code, errs)
		require.Empty(t, errs)
		require.Equal(t, []string{`{"nr":"1","age":"31"}`, `{"nr":"2","age":"32"}`}, stored(t, s, "l"))
	}
}

func TestFromLineBelongsToTheState(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	in := file(t, jsonLines(6))
	for first, others := range map[string][]string{"1": {"2"}, "4": {"1", "3", "5"}} {
		s.Text("FLUSHALL")
		args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--resume", filepath.Join(t.TempDir(), "state"), in}
		code, _, errs := jobsub("", append(args, "--from-line", first)...)
		require.Zero(t, code, errs)
		sent := s.Int("LLEN", "l")
		for _, other := range others {
			code, _, errs = jobsub("", append(args, "--from-line", other)...)
			require.Equal(t, exitFailed, code)
			require.Contains(t, errs, "was begun with from-line")
		}
		code, _, errs = jobsub("", args...)
		require.Equal(t, first == "1", code == 0, errs)
		require.Equal(t, sent, s.Int("LLEN", "l"))
	}
}

// The lines before --from-line are no jobs: a resumed run neither counts nor looks for them.
func TestSkippedLinesStayOutOfAResumedRun(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	// The skipped lines equal the later ones, so a lookup could attribute the stored jobs to them.
	in := file(t, strings.Repeat(`{"id":"a","payload":1}`+"\n"+`{"id":"b","payload":2}`+"\n", 2))
	state := filepath.Join(t.TempDir(), "state")
	args := []string{"submit", "--to", "redis://" + s.Addr() + "?stream=s", "--ids", "never", "--from-line", "3", "--resume", state, in}
	code, _, errs := jobsub("", args...)
	require.Zero(t, code, errs)
	simulateKillAfter(t, state, 2)
	_, out, _ := jobsub("", append(args, "--dry-run")...)
	require.Contains(t, out, " earlier=0 ")
	code, out, errs = jobsub("", append(args, "--verify")...)
	require.Zero(t, code, errs)
	require.Regexp(t, "accepted=0 .* maybe=0 lost=0 duplicated=0 .* earlier=2\n", out)
	require.Equal(t, 2, s.Int("XLEN", "s"))
}

func TestSkippedLinesAreNotLostOrInDoubtAfterAKill(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	report := filepath.Join(t.TempDir(), "report")
	args := []string{"submit", "--to", "redis://" + s.Addr() + "?list=l", "--idempotent", "--from-line", "11", "--window", "10",
		"--resume", filepath.Join(t.TempDir(), "state"), "--report", report, file(t, script(strings.Repeat("n", 40)))}
	p := start(t, append(args, "--max-backlog", "15")...)
	awaitPause(t, p, 20)
	require.NoError(t, p.Process.Kill())
	p.end(t)
	s.Text("FLUSHALL")
	jobsub("", args...)
	for line := range reportedLines(t, report) {
		require.GreaterOrEqual(t, line, 11)
	}
	code, _, errs := jobsub("", append(args, "--maybe", "resend")...)
	require.Zero(t, code, errs)
	all := stored(t, s, "l")
	require.Len(t, all, 30)
	require.Contains(t, all, "11")
	require.NotContains(t, all, "10")
}

func TestWaitIgnoresSkippedLines(t *testing.T) {
	t.Parallel()
	to, c := startJobdNode(t, server.Options{})
	args := []string{"submit", "--to", to, "--from-line", "3", "--resume", filepath.Join(t.TempDir(), "state"), file(t, script("iii"))}
	code, _, errs := jobsub("", args...)
	require.Zero(t, code, errs)
	require.NoError(t, c.Cancel(t.Context(), "job-3"))
	_, _, errs = jobsub("", append(args, "--wait")...)
	require.Contains(t, errs, "ended: done=0 failed=0 canceled=1")
	require.NotContains(t, errs, "not found")
}
