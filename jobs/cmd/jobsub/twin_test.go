package main

import (
	"fmt"
	"hash/crc32"
	"os"
	"regexp"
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

// dropPlaces removes what 0.17.0 did not record about its targets.
func dropPlaces(t *testing.T, path string) {
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	places := regexp.MustCompile(`,"epoch":"[^"]*"| ?j=\S+`)
	var older []byte
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.CutLast(places.ReplaceAllString(line, ""), " #")
		older = fmt.Appendf(older, "%s #%08x\n", line, crc32.ChecksumIEEE([]byte(line)))
	}
	require.NoError(t, os.WriteFile(path, older, 0o600))
}

// cutAfter ends a state with the first record that has field, as a kill would.
func cutAfter(t *testing.T, path, field string) {
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	at := regexp.MustCompile(`\b` + field).FindIndex(text)[0]
	require.NoError(t, os.Truncate(path, int64(at+strings.IndexByte(string(text[at:]), '\n')+1)))
}

func TestResumeTakesNoJobsOfATwinForItsLostOnes(t *testing.T) {
	t.Parallel()
	s, b := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartBeanstalkd(t)
	for to, server := range map[string]struct {
		lose func()
		jobs func() int
	}{
		"redis://" + s.Addr() + "?stream=jobs":        {func() { s.Text("FLUSHALL") }, func() int { return s.Int("XLEN", "jobs") }},
		"redis://" + s.Addr() + "?list=jobs&body=job": {func() { s.Text("FLUSHALL") }, func() int { return s.Int("LLEN", "jobs") }},
		"beanstalk://" + b.Addr() + "/in?body=job":    {func() { restart(b) }, func() int { return readyJobs(t, b) }},
	} {
		for _, twinLines := range []int{2, 4, 6} { // only the last leaves a copy that this load cannot have stored
			server.lose()
			state := namedFile(t, "state", "")
			args := []string{"--to", to, "--resume", state, twin(t, 6)}
			sum, errs := submitForSummary(t, append(args, "--limit", "4")...)
			require.Zero(t, sum.Exit, errs)
			if twinLines == 2 {
				dropPlaces(t, state)
			}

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

// The twin's jobs precede the lost ones, and workers have taken every copy that would show the twin.
func TestResumeTakesNoJobsOfAnEarlierTwinAfterAFailover(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	to := []string{"--to", "redis://" + s.Addr() + "?stream=jobs"}
	args := append([]string{"--resume", namedFile(t, "state", ""), twin(t, 6)}, to...)
	requireExit(t, exitDone, args, "--limit", "2")
	requireExit(t, exitDone, to, twin(t, 4))
	s.Text("XTRIM", "jobs", "MAXLEN", "2")
	failover := snapshot(t, s)
	requireExit(t, exitDone, args, "--limit", "2")
	failover()

	requireExit(t, exitFailed, args)
	sum, errs := submitForSummary(t, args...)
	require.EqualValues(t, 2, sum.Maybe, errs)
	requireExit(t, exitDone, args, "--maybe", "resend")
	require.Equal(t, 6, jobCount(s))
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
	cutAfter(t, state, "s=6 ")
	s.Text("XTRIM", "jobs", "MAXLEN", "0")

	sum, errs := submitForSummary(t, append(args, twin(t, 6))...)
	require.Zero(t, sum.Exit, errs)
	sum, errs = submitForSummary(t, resume...)
	require.EqualValues(t, 4, sum.Maybe, errs)
	require.Contains(t, errs, "another load")
}

// The run was killed before any acknowledgment, and then the server lost its jobs.
func TestResumeTakesNoJobsOfATwinWithoutAnAcknowledgment(t *testing.T) {
	t.Parallel()
	s, b := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartBeanstalkd(t)
	for to, c := range map[string]struct {
		lastField string // written before the jobs are sent
		lose      func()
	}{
		"redis://" + s.Addr() + "?stream=s":        {"e=", func() { s.Text("FLUSHDB") }},
		"redis://" + s.Addr() + "?list=l&body=job": {"e=", func() { restart(s.Process) }},
		"beanstalk://" + b.Addr() + "/in?body=job": {"s=4 ", func() { restart(b) }},
	} {
		state := namedFile(t, "state", "")
		args := []string{"--to", to, "--resume", state, twin(t, 4)}
		sum, errs := submitForSummary(t, args...)
		require.Zero(t, sum.Exit, errs)
		cutAfter(t, state, c.lastField)

		c.lose()
		sum, errs = submitForSummary(t, "--to", to, "--verify", twin(t, 4))
		require.Zero(t, sum.Exit, errs)
		sum, errs = submitForSummary(t, args...)
		require.EqualValues(t, 4, sum.Maybe, "%s: %s", to, errs)
	}
}

func TestResumeFindsItsJobsIfOnlyTheirCounterIsGone(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, query := range []string{"stream=jobs", "list=jobs&body=job"} {
		s.Text("FLUSHALL")
		args := []string{"--to", "redis://" + s.Addr() + "?" + query, "--resume", namedFile(t, "state", ""), twin(t, 6)}
		sum, errs := submitForSummary(t, append(args, "--limit", "4")...)
		require.Zero(t, sum.Exit, errs)

		deleteProducerKeys(s)
		for _, want := range []int{exitFailed, exitDone} {
			sum, errs = submitForSummary(t, args...)
			require.Equal(t, want, sum.Exit, errs)
		}
		require.Equal(t, 6, jobCount(s))
	}
}

// requireExit runs submit with args and further flags.
func requireExit(t *testing.T, want int, args []string, flags ...string) {
	t.Helper()
	sum, errs := submitForSummary(t, append(args, flags...)...)
	require.Equal(t, want, sum.Exit, errs)
}

func TestResumeFindsUnacknowledgedJobsThatABinlogHasKept(t *testing.T) {
	t.Parallel()
	b := testserver.StartBeanstalkd(t, "-b", t.TempDir())
	state := namedFile(t, "state", "")
	args := []string{"--to", "beanstalk://" + b.Addr() + "/in?body=job", "--resume", state, twin(t, 4)}
	requireExit(t, exitDone, args)
	cutAfter(t, state, "s=4 ")

	restart(b)
	requireExit(t, exitDone, args)
	require.Equal(t, 4, readyJobs(t, b))
}

func TestResumeFindsTheJobsThatItSentAfterARestart(t *testing.T) {
	t.Parallel()
	b := testserver.StartBeanstalkd(t)
	state := namedFile(t, "state", "")
	args := []string{"--to", "beanstalk://" + b.Addr() + "/in?body=job", "--resume", state, twin(t, 6)}
	requireExit(t, exitDone, args, "--limit", "2")
	restart(b)
	requireExit(t, exitFailed, args)
	requireExit(t, exitDone, args, "--maybe", "resend", "--limit", "2")
	requireExit(t, exitDone, args)
	cutAfter(t, state, "s=6 ")

	requireExit(t, exitDone, args)
	require.Equal(t, 6, readyJobs(t, b))
}

func TestResumeFindsTheJobsThatItResentAfterAFlush(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	args := []string{"--to", "redis://" + s.Addr() + "?stream=jobs", "--resume", namedFile(t, "state", ""), twin(t, 6)}
	requireExit(t, exitDone, args, "--limit", "4")
	s.Text("FLUSHALL")
	requireExit(t, exitFailed, args)
	requireExit(t, exitDone, args, "--maybe", "resend", "--limit", "4")

	deleteProducerKeys(s)
	requireExit(t, exitFailed, args)
	requireExit(t, exitDone, args)
	require.Equal(t, 6, jobCount(s))
}
