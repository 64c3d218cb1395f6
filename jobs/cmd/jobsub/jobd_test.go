package main

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
)

// startJobdNode starts a one-node cluster and waits until it supports run timeouts.
func startJobdNode(t *testing.T, o server.Options) (url string, c *jobs.Client) {
	s := testnode.Start(t, o)
	c = testnode.Connect(t, jobs.Options{Addrs: []string{s.Addr()}, Member: jobs.NewMember("worker")})
	require.Eventually(t, func() bool {
		stats, err := c.Stats(t.Context())
		return err == nil && stats.Version >= 3
	}, time.Minute, 10*time.Millisecond)
	return "jobd://" + s.Addr(), c
}

func TestJobdJobsCarryTheirSchedulingFields(t *testing.T) {
	t.Parallel()
	to, c := startJobdNode(t, server.Options{})
	code, out, errs := jobsub(`{"id":"a","queue":"q","payload":1,"priority":-5,"due":"2200-01-01 01:00:00+01:00","tries":7.0,"backoff_ms":"20","timeout_ms":1500}
{"id":"b","payload":1,"due":null}
{"payload":1,"due":"2200-01-01 00:00"}
{"payload":1,"priority":1001}
{"payload":1,"timeout_ms":1.5}`, "submit", "--to", to)
	require.Equal(t, exitFailed, code)
	require.Contains(t, out, "accepted=2 answered=2")
	require.Regexp(t, `(?s)line 3: due.*time zone is missing.*line 4: priority.*line 5: timeout_ms`, errs)
	a, err := c.Get(t.Context(), "a")
	require.NoError(t, err)
	a.Due = a.Due.UTC()
	require.Equal(t, jobs.Job{ID: "a", Queue: "q", Payload: []byte("1"), Priority: -5, Tries: 7,
		Due: time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC), Backoff: 20 * time.Millisecond, Timeout: 1500 * time.Millisecond}, a.Job)
}

func TestJobdResumeAndVerifyRecognizeFinishedJobs(t *testing.T) {
	t.Parallel()
	to, c := startJobdNode(t, server.Options{})
	path := namedFile(t, "state", "")
	in := file(t, `{"id":"a","payload":1}`+strings.Repeat("\n"+`{"payload":2}`, 3))
	submit := func(want string) {
		code, out, errs := jobsub("", "submit", "--to", to, "--verify", "--resume", path, in)
		require.Zero(t, code, errs)
		require.Contains(t, out, want+" not_sent=0 maybe=0 lost=0 duplicated=0")
		require.NotContains(t, errs, "not jobs of this run")
	}
	submit("answered=4")
	leased, err := c.Lease(t.Context(), jobs.Lease{Queue: "default", Count: 3, For: time.Hour})
	require.NoError(t, err)
	require.NoError(t, c.Done(t.Context(), &leased[0], nil))
	require.NoError(t, c.Done(t.Context(), &leased[1], nil))
	require.NoError(t, c.Cancel(t.Context(), leased[2].ID))
	submit("answered=0")

	forgetAcknowledgements(t, path)
	submit("answered=4")
	submit("answered=0")
	page, err := c.List(t.Context(), jobs.Query{})
	require.NoError(t, err)
	require.Len(t, page.Jobs, 4)
}

func TestJobdCanceledIDsAreReportedAndReplacedOnce(t *testing.T) {
	t.Parallel()
	to, c := startJobdNode(t, server.Options{})
	path, in := namedFile(t, "state", ""), file(t, `{"id":"a","payload":1}`+"\n")
	submit := func(args ...string) string {
		code, _, errs := jobsub("", append([]string{"submit", "--to", to, in}, args...)...)
		require.Zero(t, code, errs)
		return errs
	}
	require.NotContains(t, submit()+submit(), "will not run")
	require.NoError(t, c.Cancel(t.Context(), "a"))
	require.Regexp(t, `canceled=1 failed=0: .*will not run.*"a"`, submit())

	submit("--replace", "--resume", path, "--verify")
	leased, err := c.Lease(t.Context(), jobs.Lease{Queue: "default", Count: 1, For: time.Hour})
	require.NoError(t, err)
	require.NoError(t, c.Done(t.Context(), &leased[0], nil))
	forgetAcknowledgements(t, path)
	submit("--replace", "--resume", path)
	j, err := c.Get(t.Context(), "a")
	require.NoError(t, err)
	require.Equal(t, jobs.Done, j.State)

	code, _, errs := jobsub("", "submit", "--to", to, "--resume", path, in)
	require.Equal(t, exitFailed, code)
	require.Contains(t, errs, "replace")
}

// forgetAcknowledgements truncates the state file at path to its first two records (the origin and
// the lines about to be sent), as after a kill before the first acknowledgement.
func forgetAcknowledgements(t *testing.T, path string) {
	journal, err := os.ReadFile(path)
	require.NoError(t, err)
	kept := strings.Split(string(journal), "\n")
	require.NoError(t, os.WriteFile(path, []byte("\ufeff"+kept[0]+"\r\n"+kept[1]+"\r\n"), 0o600)) // with a BOM and CRLF, as an editor might save it
}
