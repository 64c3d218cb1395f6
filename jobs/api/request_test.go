package api

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

func TestBadRequestsAreExplainedInJSONTerms(t *testing.T) {
	f := newFixture(t)
	for _, c := range []struct{ method, path, body, want string }{
		{"POST", "/leases", `{"wait_ms":60001}`, "wait_ms is 60001: want 0 to 60000"},
		{"POST", "/leases", `{"queues":"q"}`, "queues: got string, want an array"},
		{"POST", "/leases", `{"count":1.5}`, "count: got number 1.5, want an integer"},
		{"POST", "/leases", `[]`, "JSON body: got array, want an object"},
		{"POST", "/leases", ``, "the body is empty: want a JSON object"},
		{"POST", "/jobs", `{"due":"tomorrow"}`, `time "tomorrow": want RFC 3339, such as 2030-01-31T08:00:00Z`},
		{"POST", "/jobs/a/fail", `{"token":"1","output":{}}`, "output: got object, want a string"},
		{"POST", "/jobs", `{"payload_base64":"!"}`, "payload_base64: illegal base64 data at input byte 0"},
		{"POST", "/jobs/a/fail", `{"token":"x"}`, "token: got string \"x\", want a decimal string"},
		{"POST", "/jobs/a/fail", `{"token":"1","retry":0}`, "retry: got number, want true or false"},
		{"GET", "/jobs?after=x", "", `after is "x": want a non-negative integer`},
		{"GET", "/jobs?state=delayed", "", `INVALID state is "delayed": want waiting (includes delayed jobs), running, done, failed or canceled`},
	} {
		require.Equal(t, c.want, f.want(400, c.method, c.path, c.body)["error"])
	}
}

func TestDueTimeAcceptsSpaceSeparator(t *testing.T) {
	f, want := newFixture(t), time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)
	f.want(201, "POST", "/jobs", `{"id":"body","due":"2200-01-01 01:00:00+01:00"}`)
	f.want(201, "POST", "/jobs?due=2200-01-01%2001:00:00+01:00", `{"id":"query"}`)
	f.want(201, "POST", "/jobs", `{"id":"later","due":null}`)
	f.want(204, "POST", "/jobs/later/reschedule", `{"due":"2200-01-01 00:00Z"}`)
	for _, id := range []string{"body", "query", "later"} {
		require.Equal(t, want, f.await(id, jobs.Waiting).Due.UTC(), id)
	}
	require.Contains(t, f.want(400, "POST", "/jobs?due=2200-01-01+01:00", `{}`)["error"], "the time zone is missing")
}
