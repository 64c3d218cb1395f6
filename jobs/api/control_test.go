package api

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestQueuesArePausedAndJobsTimeOutAndAreChangedInBulk(t *testing.T) {
	f := newFixture(t)
	f.want(201, "POST", "/jobs", `{"id":"a","queue":"q","tries":1,"timeout_ms":1}`)
	f.want(201, "POST", "/jobs", `{"id":"b","queue":"r"}`)
	f.want(204, "POST", "/queues/q/pause", "")
	require.Equal(t, true, f.want(200, "GET", "/stats", "")["queues"].([]any)[0].(map[string]any)["paused"])
	require.Empty(t, f.lease(`{"queue":"q"}`))
	f.want(204, "POST", "/queue/resume?queue=q", "")
	f.want(201, "POST", "/jobs", `{"id":"c","queue":"q","tries":1}`)
	_, err := f.c.LeaseWith(t.Context(), jobs.Lease{Queue: "q", Count: 2, For: time.Hour}, jobs.LeaseOptions{})
	require.NoError(t, err)
	f.await("a", jobs.Failed)

	require.Equal(t, 1.0, f.want(200, "POST", "/jobs/retry?all=true", "")["count"])
	f.await("a", jobs.Waiting)
	require.Equal(t, 1.0, f.want(200, "POST", "/jobs/cancel?queue=q&state=waiting", "")["count"])
	f.await("a", jobs.Canceled)
	f.await("b", jobs.Waiting)
	f.await("c", jobs.Running)

	want := map[string]any{"done_ms": 86400000.0, "failed_ms": 604800000.0}
	require.Equal(t, want, f.want(200, "PUT", "/retention", `{"done_ms":86400000}`))
	require.Equal(t, want, f.want(200, "GET", "/retention", ""))
}

func TestMistakenRequestsChangeNothing(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "a", Queue: "default"})
	for path, bodies := range map[string][]string{
		"/jobs":        {`{"payload":1,"payload_base64":""}`, `{"payload_base64":"!"}`, `{"timeout_ms":18446744073711}`},
		"/leases":      {`{"queus":["q"]}`, `{"queues":[""]}`, `{"count":-1}`, `{"count":1001}`, `{"wait_ms":60001}`, `{"lease_ms":-1}`},
		"/jobs/a/done": {`{}`, `{"token":"1.5"}`, `{"token":"1","output":"a","output_base64":"YQ=="}`},
		"/queue/pause": {""}, "/jobs/cancel": {""}, "/jobs/cancel?queue=": {""},

		"/jobs/cancel?all=true":                   {`{"state":"failed"}`},
		"/jobs/cancel?all=true&queue=q":           {""},
		"/jobs/cancel?all=true&queue=%zz":         {""},
		"/jobs/cancel?queue=default&queue=q":      {""},
		"/jobs/cancel?queue=default&stat=failed":  {""},
		"/jobs/cancel?queue=default&state=failde": {""},
	} {
		for _, body := range bodies {
			f.want(400, "POST", path, body)
		}
	}
	f.want(400, "PUT", "/retention", `{"done_ms":1}`)
	require.Zero(t, f.await("a", jobs.Waiting).Runs)
}

func TestARefusalAtALimitAsksTheClientToBackOff(t *testing.T) {
	w := httptest.NewRecorder()
	handler(func(*http.Request) (int, any, error) {
		return 0, nil, wire.Refuse(wire.Full, "the limit of 5 jobs is reached")
	}).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "POST", "/jobs", nil))
	require.Equal(t, http.StatusTooManyRequests, w.Code)
	require.Equal(t, "5", w.Header().Get("Retry-After"))
	require.Contains(t, w.Body.String(), "limit of 5 jobs")
}
