package main

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/server"
)

func TestWaitIncludesTheJobsOfEarlierRuns(t *testing.T) {
	t.Parallel()
	to, c := startJobdNode(t, server.Options{})
	_, err := c.Submit(t.Context(), jobs.Job{ID: "known", Queue: "default", Payload: []byte("1")})
	require.NoError(t, err)
	in := file(t, `{"id":"known","payload":1}
{"id":"own","payload":2}
{"id":"own","payload":2}
{"payload":3}`)
	args := []string{"submit", "--to", to, "--resume", namedFile(t, "state", ""), in}
	code, _, errs := jobsub("", args...)
	require.Zero(t, code, errs)
	code, _, errs = jobsub(strings.Repeat(`{"payload":3}`+"\n", 4), "submit", "--to", to, "--queue", "unrelated")
	require.Zero(t, code, errs)

	leased, err := c.Lease(t.Context(), jobs.Lease{Queue: "default", Count: 3, For: time.Hour})
	require.NoError(t, err)
	require.NoError(t, c.Done(t.Context(), &leased[0], nil))
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		code, _, errs = jobsub("", append(args, "--wait")...)
	}()
	require.NoError(t, c.Cancel(t.Context(), leased[1].ID))
	require.NoError(t, c.Abort(t.Context(), &leased[2], nil))
	<-exited
	require.Contains(t, errs, "done=1 failed=1 canceled=1")
	require.NotContains(t, errs, "retention")
	require.Equal(t, exitFailed, code)
}

// A job in doubt may be on the server, so --wait covers it even if this run does not get to resend it.
func TestWaitIncludesAJobInDoubt(t *testing.T) {
	t.Parallel()
	to, c := startJobdNode(t, server.Options{})
	path := namedFile(t, "state", "")
	args := []string{"submit", "--to", to, "--resume", path, file(t, script("ii"))}
	code, _, errs := jobsub("", args...)
	require.Zero(t, code, errs)
	simulateKillAfter(t, path, 0)

	leased, err := c.Lease(t.Context(), jobs.Lease{Queue: "default", Count: 1, For: time.Hour})
	require.NoError(t, err)
	require.NoError(t, c.Done(t.Context(), &leased[0], nil))
	require.NoError(t, c.Cancel(t.Context(), "job-2"))

	code, _, errs = jobsub("", append(args, "--limit", "1", "--wait")...)
	require.Contains(t, errs, "done=1 failed=0 canceled=1")
	require.Equal(t, exitFailed, code, errs)
}

// All jobs are acknowledged, and then the connection that would poll them is refused.
func TestWaitFailsIfTheServerCannotBeAsked(t *testing.T) {
	t.Parallel()
	to, _ := startJobdNode(t, server.Options{})
	in := file(t, script("n|"))

	var s summary
	var errs string
	testserver.EscalateFrom(t, testserver.ShortTimeout, func(outage time.Duration) bool {
		link := relay.Start(t, strings.TrimPrefix(to, "jobd://"), relay.Options{})
		args := []string{"submit", "--json", "--skip-corrupt", "--wait", "--max-outage", outage.String(), "--to", "jobd://" + link.Addr(), in}
		var out bytes.Buffer
		w := &stepWriter{steps: []func(){func() { link.Refuse() }}}
		run(args, std{strings.NewReader(""), &out, w})

		errs = w.text.String()
		require.NoError(t, json.Unmarshal(out.Bytes(), &s), errs)
		return s.Accepted > 0 || !metSilence(t, errs)
	})

	require.EqualValues(t, 1, s.Answered, errs)
	require.Equal(t, exitFailed, s.Exit, errs)
}
