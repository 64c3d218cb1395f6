package api

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

func TestDuplicateReportsStateAndReplaceIsIdempotent(t *testing.T) {
	f := newFixture(t)
	const replace = `{"id":"a","payload":2,"replace":true,"request_id":"r"}`
	require.Equal(t, "waiting", f.want(201, "POST", "/jobs", `{"id":"a","payload":1}`)["state"])
	f.want(409, "POST", "/jobs", replace)
	f.want(204, "DELETE", "/jobs/a", "")
	require.Equal(t, "canceled", f.want(200, "POST", "/jobs", `{"id":"a","payload":1}`)["state"])
	for _, body := range []string{`{"id":"a","replace":true}`, `{"replace":true,"request_id":"r"}`, `{"id":"a","request_id":"r"}`} {
		f.want(400, "POST", "/jobs", body)
	}

	require.Equal(t, "waiting", f.want(201, "POST", "/jobs", replace)["state"])
	j := f.lease(`{}`)[0]
	require.Equal(t, 2.0, j["payload"])
	f.finish(204, j, "done", "")
	require.Equal(t, "done", f.want(200, "POST", "/jobs", replace)["state"])
	require.Empty(t, f.lease(`{}`))
}

func TestABatchHasAResultForEachJob(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "x", Queue: "default"}, jobs.Job{ID: "y", Queue: "default"})
	require.NoError(t, f.c.Cancel(t.Context(), "x"))
	require.NoError(t, f.c.Cancel(t.Context(), "y"))
	answer := f.want(200, "POST", "/jobs/batch", `{"jobs":[{"id":"a","payload":{"n": 1}}, null, {"id":"a"}, {"id":"x"}, {"id":"b","color":1},
		{"tries":-1}, {}, {"id":"y","queue":"q","replace":true,"request_id":"r"}, {"payload":"`+strings.Repeat("x", 2<<20)+`"}]}`)
	var statuses []float64
	results := answer["results"].([]any)
	for _, r := range results {
		statuses = append(statuses, r.(map[string]any)["status"].(float64))
	}
	require.Equal(t, []float64{201, 400, 409, 200, 400, 400, 201, 201, 413}, statuses)
	require.Equal(t, []any{3.0, 1.0, 5.0}, []any{answer["created"], answer["existed"], answer["failed"]})
	require.Equal(t, "canceled", results[3].(map[string]any)["state"])
	require.Equal(t, `{"n": 1}`, string(f.await("a", jobs.Waiting).Payload))
	f.await(results[6].(map[string]any)["id"].(string), jobs.Waiting)
	require.Equal(t, "q", f.await("y", jobs.Waiting).Queue)
}

func TestReplaceIsIdempotentAcrossBatchHTTPAndGoClient(t *testing.T) {
	f := newFixture(t)
	const replace = `{"id":"a","replace":true,"request_id":"r"}`
	require.Equal(t, 1.0, f.want(200, "POST", "/jobs/batch", `{"jobs":[`+replace+`]}`)["created"])
	f.want(204, "DELETE", "/jobs/a", "")
	require.Equal(t, "canceled", f.want(200, "POST", "/jobs", replace)["state"])
	s, err := f.c.WithRequestID("r").Replace(t.Context(), jobs.Job{ID: "a", Queue: "default"})
	require.NoError(t, err)
	require.Equal(t, jobs.Canceled, s.State)
}

func TestBatchSendsNoExtraRequestsWhenConnected(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "a", Queue: "default"})
	before := f.c.Engine().Stats().Accepted
	f.want(200, "POST", "/jobs/batch", `{"jobs":[{},{}]}`)
	require.Equal(t, before+2, f.c.Engine().Stats().Accepted)
}

func TestABatchBeyondItsLimitsSubmitsNothing(t *testing.T) {
	f := newFixture(t)
	f.want(413, "POST", "/jobs/batch", `{"jobs":[{}`+strings.Repeat(",{}", maxBatch)+`]}`)
	f.want(413, "POST", "/jobs/batch", `{"jobs":[{}]}`+strings.Repeat(" ", maxBatchBody))
	for _, body := range []string{`{}`, `{"jobs":null}`, `{"jobs":{}}`, `{"jobs":[{}]`, `{"jobs":[{}],"queue":"q"}`} {
		f.want(400, "POST", "/jobs/batch", body)
	}
	require.Empty(t, f.want(200, "POST", "/jobs/batch", `{"jobs":[]}`)["results"])
	require.Empty(t, f.lease(`{}`))
}
