package main

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

const reusedIDs = `{"id":"a","payload":1}
{"id":"a","payload":1}
{"id":"b","payload":2}
{"id":"b","payload":3}
{"id":"a","payload":1,"queue":"other"}
`

func TestAnIDWithOtherDataFailsEveryRunUntilExcused(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, mode := range []string{"--idempotent=true", "--idempotent=false"} {
		s.Text("FLUSHALL")
		args := append([]string{"submit", mode, "--to", "redis://" + s.Addr()}, resuming(t, reusedIDs)...)
		for _, flag := range []string{"--dry-run", "--quiet", "--skip-corrupt"} {
			code, _, errs := jobsub("", append(args, flag)...)
			require.Equal(t, exitFailed, code, errs)
			require.Regexp(t, `jobsub: 2 .* same id, such as "b", .*--keep-first`, errs)
		}

		for _, flag := range []string{"--keep-first", "--quiet"} {
			code, _, errs := jobsub("", append(args, flag)...)
			require.Zero(t, code, errs)
		}
		require.Equal(t, 2, jobCount(s))
	}
}

func TestAFrameworkThatDropsAReusedIDFailsTheRun(t *testing.T) {
	eachFramework(t, func(t *testing.T, r *frameworkRig) {
		input, _ := markedJobs(2, func(int) string { return `,"id":"same"` })
		s, errs := r.submit(input)
		require.Equal(t, len(r.jobs()) == 1, s.Exit == exitFailed, errs)
		require.Equal(t, r.keepsIDs(), s.Failed == 1, errs)
	})
}

// The lane counts a job that the framework has dropped, so it cannot settle one with a reused id.
func TestAReusedIDInFlightIsNotSettledAsStored(t *testing.T) {
	t.Parallel()
	r := newFrameworkRig(t, "asynq")
	var silent atomic.Bool
	silent.Store(true)
	addr := interpose.Start(t, r.server.Addr(), func(request interpose.Request) string {
		reply := request.Run()
		if silent.Load() && strings.Contains(strings.Join(request.Words, " "), "<2>") {
			return ""
		}
		return reply
	})
	input, _ := markedJobs(2, func(int) string { return `,"id":"same"` })
	args := append(resuming(t, input), "--to", "redis://"+addr+"?asynq=mail&task=deliver")
	s, errs := submitForSummary(t, append(args, "--max-outage", "2s")...)
	require.Positive(t, s.Maybe, errs)
	silent.Store(false)

	s, errs = submitForSummary(t, args...)
	require.Equal(t, []int64{exitFailed, 1}, []int64{int64(s.Exit), s.Maybe}, errs)
	s, errs = submitForSummary(t, append(args, "--maybe", "resend")...)
	require.Equal(t, exitFailed, s.Exit, errs)
	require.Contains(t, errs, "--keep-first")
	require.Equal(t, []string{"<1>"}, r.marks())
}

func TestGeneratedIDsTellFilesOfOneNameApart(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, tc := range []struct {
		content string
		stored  int
	}{{`{"payload":1}`, 1}, {`{"payload":1}`, 1}, {`{"payload":2}`, 2}, {`{"payload":2,"queue":"other"}`, 3}} {
		code, _, errs := jobsub("", "submit", "--ids", "always", "--to", "redis://"+s.Addr(), namedFile(t, "export.ndjson", tc.content))
		require.Zero(t, code, errs)
		require.Equal(t, tc.stored, jobCount(s))
	}
	for _, digest := range []string{"18de7v0us819s", "3tfl61v1ommg2", "724p2dofbc8o"} {
		require.Equal(t, 1, s.Int("SISMEMBER", "jobs:ids", "export.ndjson:1:"+digest), "every release must generate the same ids")
	}
}

// Earlier releases generated the id FILE:LINE, which the target would not match with today's.
func TestGeneratedIDsOfAnEarlierReleaseStopTheRun(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, query := range []string{"?list=jobs", "?asynq=mail&task=deliver"} {
		to := "redis://" + s.Addr() + query
		code, _, errs := jobsub(`{"id":"export.ndjson:1","payload":1}`, "submit", "--to", to)
		require.Zero(t, code, errs)

		args := []string{"submit", "--ids", "always", "--to", to, namedFile(t, "export.ndjson", script("nn"))}
		code, out, errs := jobsub("", args...)
		require.Equal(t, exitFailed, code, errs)
		require.Contains(t, errs, "--from-line")
		require.Contains(t, out, "accepted=0 ")

		code, _, errs = jobsub("", append(args, "--from-line", "2")...)
		require.Zero(t, code, errs)
	}
}
