package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/node"
	"github.com/fdengine/fullduplex/jobs/server"
)

func TestJobdAtItsLimitEndsTheRunResumably(t *testing.T) {
	t.Parallel()
	to, c := startJobdNode(t, server.Options{Limits: node.Limits{MaxJobs: 30}})
	args := []string{"submit", "--to", to, "--window", "1", "--verify", "--resume", namedFile(t, "state", ""),
		namedFile(t, "f.csv", "n\n"+strings.Repeat("1\n", 50))}
	code, _, errs := jobsub("", args...)
	require.Equal(t, exitFailed, code)
	require.Regexp(t, `(?s)cluster is at a limit.*FULL.*failed=1:.*the same command`, errs)
	_, err := c.CancelAll(t.Context(), jobs.Filter{})
	require.NoError(t, err)
	code, _, errs = jobsub("", args...)
	require.Zero(t, code, errs)
	stats, err := c.Stats(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 50, stats.Last)
}
