package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// twin returns a new file with the same base name as every other, and the first lines of the same input.
func twin(t *testing.T, lines int) string {
	var text strings.Builder
	for i := range lines {
		fmt.Fprintf(&text, "{\"payload\":%d}\n", i)
	}
	return namedFile(t, "users.ndjson", text.String())
}

func TestResumeTakesNoJobsOfATwinForItsLostOnes(t *testing.T) {
	t.Parallel()
	s, b := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartBeanstalkd(t)
	for to, server := range map[string]struct {
		lose func()
		jobs func() int
	}{
		"redis://" + s.Addr() + "?stream=jobs":     {func() { s.Text("FLUSHALL") }, func() int { return s.Int("XLEN", "jobs") }},
		"beanstalk://" + b.Addr() + "/in?body=job": {func() { restart(b) }, func() int { return readyJobs(t, b) }},
	} {
		for _, twinLines := range []int{2, 4, 6} { // only the last leaves a copy that this load cannot have stored
			server.lose()
			args := []string{"--to", to, "--resume", namedFile(t, "state", ""), twin(t, 6)}
			sum, errs := submitForSummary(t, append(args, "--limit", "4")...)
			require.Zero(t, sum.Exit, errs)

			server.lose()
			sum, errs = submitForSummary(t, "--to", to, "--verify", twin(t, twinLines))
			require.Zero(t, sum.Exit, errs)
			sum, errs = submitForSummary(t, args...)
			require.Contains(t, sum.Error, "lines 1-4", errs)

			for range 2 { // the second run has stored its own jobs behind the twin's
				sum, errs = submitForSummary(t, args...)
				require.EqualValues(t, 4, sum.Maybe, "%s, %d lines: %s", to, twinLines, errs)
			}
			sum, errs = submitForSummary(t, append(args, "--maybe", "resend")...)
			require.Zero(t, sum.Exit, errs)
			require.Equal(t, 6+twinLines, server.jobs())
		}
	}
}

// Workers have taken the acknowledged jobs, and the others never arrived.
func TestResumeTakesNoJobsOfATwinForThoseInFlight(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	state, input := namedFile(t, "state", ""), twin(t, 6)
	args := []string{"--to", "redis://" + s.Addr() + "?stream=jobs", "--idempotent=false"}
	resume := append([]string{"--resume", state, input}, args...)
	for _, limit := range []string{"2", "4"} {
		sum, errs := submitForSummary(t, append(resume, "--limit", limit)...)
		require.Zero(t, sum.Exit, errs)
	}
	text, err := os.ReadFile(state)
	require.NoError(t, err)
	intent := strings.Index(string(text), "s=6 ")
	require.NoError(t, os.Truncate(state, int64(intent+strings.IndexByte(string(text[intent:]), '\n')+1)))
	s.Text("XTRIM", "jobs", "MAXLEN", "0")

	sum, errs := submitForSummary(t, append(args, twin(t, 6))...)
	require.Zero(t, sum.Exit, errs)
	sum, errs = submitForSummary(t, resume...)
	require.EqualValues(t, 4, sum.Maybe, errs)
	require.Contains(t, errs, "another load")
}
