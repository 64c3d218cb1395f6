package main

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/node"
	"github.com/fdengine/fullduplex/jobs/server"
)

func TestASchedulerRetriesARunThatAFullClusterRefused(t *testing.T) {
	t.Parallel()
	n, err := server.Start(server.Options{Dir: t.TempDir(), Addr: "127.0.0.1:0", Limits: node.Limits{MaxJobs: 1}, Log: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer n.Close()
	c, err := jobs.New(jobs.Options{Addrs: []string{n.Addr()}})
	require.NoError(t, err)
	defer c.Close()
	_, err = c.Submit(t.Context(), jobs.Job{ID: "backlog", Queue: "q"})
	require.NoError(t, err)

	s, out, errs := newTestScheduler(t, c, "@hourly q")
	at := time.Now().Truncate(time.Hour).Add(time.Hour)
	require.NoError(t, s.submitDue(t.Context(), at))
	require.NoError(t, s.submitDue(t.Context(), at))
	require.Equal(t, 1, strings.Count(errs.String(), "will retry: FULL"), errs.String())
	require.NoError(t, c.Cancel(t.Context(), "backlog"))
	require.Eventually(t, func() bool {
		return s.submitDue(t.Context(), at.Add(5*time.Minute)) == nil && out.Len() > 0
	}, time.Minute, 10*time.Millisecond)
}
