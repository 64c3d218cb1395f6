package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// demoWith runs jobsub demo on a directory with one file.
func demoWith(t *testing.T, args ...string) (code int, stdout, stderr string) {
	root := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(root, "file"), nil, 0o600))
	return jobsub("", append([]string{"demo", "--quiet", "--root", root}, args...)...)
}

func TestDemoReplaysAfterCuts(t *testing.T) {
	code, out, errs := demoWith(t, "--jobs", "600", "--window", "64", "--cuts", "3")
	require.Zero(t, code, errs)
	require.Regexp(t, `^account: accepted=600 answered=600 not_sent=0 maybe=0 lost=0 duplicated=0 [^\n]*\n$`, out)
	require.Contains(t, errs, "all 600 jobs were read back from the server, and each exists exactly once\n")

	number := func(pattern string) int {
		match := regexp.MustCompile(pattern).FindStringSubmatch(errs)
		require.NotNil(t, match, "%s in %s", pattern, errs)
		n, err := strconv.Atoi(match[1])
		require.NoError(t, err)
		return n
	}
	replayed := number(`cut 3 times in mid-run; the engine reconnected and replayed (\d+) unanswered commands`)
	require.LessOrEqual(t, replayed, 3*64)
	// The known= counter, of jobs whose ID the server already had, confirms the replay: before each
	// cut the server had stored at least one job that was then sent again.
	require.Positive(t, number(`known=(\d+)`))
	require.LessOrEqual(t, number(`known=(\d+)`), replayed)
}

func TestDemoFailsWithoutReplay(t *testing.T) {
	for _, args := range [][]string{{"--jobs", "1"}, {"--jobs", "600", "--no-retry"}} {
		code, out, errs := demoWith(t, append(args, "--cuts", "2")...)
		require.Equal(t, exitFailed, code, args)
		require.Contains(t, errs, "no command was replayed")
		require.NotContains(t, errs, "each exists exactly once")
		require.Regexp(t, `^account: `, out)
	}
}

func TestDemoCutsNothingByDefault(t *testing.T) {
	code, _, errs := demoWith(t, "--jobs", "600")
	require.Zero(t, code, errs)
	require.NotContains(t, errs, "replayed")
	require.NotContains(t, errs, "known=")
}

func TestDemoRejectsBadCuts(t *testing.T) {
	for want, args := range map[string][]string{
		"--cuts is -1: want 0 to 10":          {"--cuts", "-1"},
		"--cuts is 11: want 0 to 10":          {"--cuts", "11"},
		`--cuts is "x": want a whole number`:  {"--cuts", "x"},
		"works only with the embedded server": {"--cuts", "1", "--to", "redis://" + testserver.FreeAddr(t)},
	} {
		code, _, errs := demoWith(t, args...)
		require.Equal(t, exitFailed, code)
		require.Contains(t, errs, want)
	}
}
