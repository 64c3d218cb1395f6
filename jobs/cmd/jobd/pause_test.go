package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPauseNotesAQueueWithoutJobs(t *testing.T) {
	t.Parallel()
	cluster := startNodes(t, 1, time.Second)
	cluster.cli(exitDone, "job submit hello --queue mail --id a", "^a")
	cluster.cli(exitDone, "job submit hello --queue later --id b --due 2200-01-01T00:00:00Z", "^b")
	cluster.cli(exitDone, "queue pause other", "paused other")
	var out, errs lockedBuffer
	require.Equal(t, exitDone, run([]string{"queue", "pause", "mail", "mial", "later", "--to", cluster.URL()}, std{&out, &errs}))
	require.Equal(t, "paused mail\npaused mial\npaused later\n", out.String())
	require.Regexp(t, `^jobd: note: the queue "mial" has no jobs.*\n$`, errs.String())
	cluster.cli(exitDone, "queue list", `mial +paused`)
}
