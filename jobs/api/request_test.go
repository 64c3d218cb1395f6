package api

import (
	"testing"

	"github.com/stretchr/testify/require"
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
		{"POST", "/jobs/a/fail", `{"token":"1","retry":0}`, "retry: got number, want true or false"},
		{"GET", "/jobs?after=x", "", `after is "x": want a non-negative integer`},
		{"GET", "/jobs?state=delayed", "", `INVALID state is "delayed": want waiting (includes delayed jobs), running, done, failed or canceled`},
	} {
		require.Equal(t, c.want, f.want(400, c.method, c.path, c.body)["error"])
	}
}
