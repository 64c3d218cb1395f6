package main

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

// cli runs a client command against the cluster, and checks that it exits with code and that its
// output matches the regular expression want.
func (c *nodes) cli(code int, line, want string) {
	c.t.Helper()
	var out lockedBuffer
	require.Equal(c.t, code, run(append(strings.Fields(line), "--to", c.URL()), std{&out, &out}), "%s: %s", line, &out)
	require.Regexp(c.t, want, out.String(), line)
}

func TestTimingLimitsAndHistoryFromTheCommandLine(t *testing.T) {
	t.Parallel()
	cluster := startNodes(t, 1, time.Second)
	c, cli := cluster.connect(), cluster.cli
	lease := func() []jobs.Record {
		leased, err := c.Lease(t.Context(), jobs.Lease{Queue: "q", Worker: "w", Count: 10, For: time.Hour})
		require.NoError(t, err)
		return leased
	}
	cli(exitDone, "job submit one --queue q --id a --backoff 1h --due 2200-01-01T00:00:00Z", "^a")
	require.Empty(t, lease())
	cli(exitDone, "job run a", "ready a")
	require.NoError(t, c.Fail(t.Context(), &lease()[0], []byte("boom\x1b")))
	cli(exitDone, "job get a", `(?s)^id: {7}a\n.*submitted: 2.*started: +2.*error: +run 1 at 2\S+ on w\n +boom\\x1b\npayload:  one\noutput:   boom\\x1b\n$`)
	cli(exitDone, "job list --retrying --times", `^ID.*\na +q +waiting +1/16 +2\S+ +2\S+ +- +boom\\x1b\n$`)
	cli(exitDone, "job list --newest --limit 1", `\na +q`)
	cli(exitFailed, "job reschedule a", "due delay")
	cli(exitDone, "job reschedule a --delay 7d", "rescheduled a")
	cli(exitFailed, "job wait a --timeout 50ms", "has not ended after 50ms")
	cli(exitFailed, "job wait missing", "no such job")

	cli(exitDone, "queue limit q --max-running 3", `running: +3\nmax rate: +none`)
	cli(exitDone, "queue limit q --max-rate 2.5", `running: +3\nmax rate: +2.5/s`)
	cli(exitFailed, "queue limit q --max-rate NaN", "rate")
	cli(exitDone, "queue list", `FAILED +DONE\n.*\nq +active +0 +1 +0 +0 +0\n$`)
	cli(exitDone, "queue list --wide", `q +active +0 +1 +0 +0 +0 +1 +0s +3 +2.5/s`)
	cli(exitDone, "queue limit q --max-rate 0", `running: +3\nmax rate: +none`)

	const replace = "job submit two --queue q --id a --replace --request-id r"
	cli(exitFailed, replace, "CONFLICT")
	cli(exitDone, "job cancel a --request-id r", "canceled a")
	cli(exitFailed, "job wait a", "state is canceled")
	cli(exitDone, "job submit one --queue q --id a", "state is canceled, so it will not run")
	cli(exitDone, replace, "^a\n$")
	cli(exitDone, "job cancel a --request-id r", "canceled a") // a repeated request does not cancel the replacement job
	require.NoError(t, c.Done(t.Context(), &lease()[0], []byte("42")))
	cli(exitDone, replace, "^a\n$")
	cli(exitDone, "job wait a --json", `"output":"42"`)
}

func TestAnHTTPWaitSurvivesAFailover(t *testing.T) {
	if testing.Short() {
		t.Skip("starts three nodes")
	}
	t.Parallel()
	cluster := startNodes(t, 3, time.Second)
	c := cluster.connect()
	_, url := cluster.startAPI()
	_, err := c.Submit(t.Context(), jobs.Job{ID: "a", Queue: "q"})
	require.NoError(t, err)
	await(t, "the API is ready", func() bool {
		return apiStatus(t, http.DefaultClient, url+"/jobs/a/wait?wait_ms=1", "localhost", "") == 202
	})
	bodies := make(chan string, 1)
	go func() {
		defer close(bodies)
		client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
		if r, err := client.Get(url + "/jobs/a/wait?wait_ms=60000"); err == nil {
			defer r.Body.Close()
			b, _ := io.ReadAll(r.Body)
			bodies <- r.Status + string(b)
		}
	}()
	cluster.primary().Process().Kill()
	leased, err := c.Lease(t.Context(), jobs.Lease{Queue: "q", Count: 1, For: time.Hour})
	require.NoError(t, err)
	require.NoError(t, c.Done(t.Context(), &leased[0], []byte("42")))
	require.Regexp(t, `^200.*"output":"42"`, <-bodies)
}
