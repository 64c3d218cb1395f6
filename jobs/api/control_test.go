package api

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestPauseTimeoutBulkAndRetentionRoutes(t *testing.T) {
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

func TestInvalidRequestsChangeNothing(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "a", Queue: "default"})
	for path, bodies := range map[string][]string{
		"/jobs":        {`{"payload":1,"payload_base64":""}`, `{"payload_base64":"!"}`, `{"timeout_ms":18446744073711}`},
		"/leases":      {`{"queus":["q"]}`, `{"queues":[""]}`, `{"count":-1}`, `{"count":1001}`, `{"wait_ms":60001}`, `{"lease_ms":-1}`},
		"/jobs/a/done": {`{}`, `{"token":"1.5"}`, `{"token":"1","output":"a","output_base64":"YQ=="}`},
		"/queue/pause": {""}, "/jobs/cancel": {""}, "/jobs/cancel?queue=": {""},

		"/jobs/cancel?all=true":                   {`{"status":"failed"}`},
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

func TestFullErrorReturns429WithRetryAfter(t *testing.T) {
	w := httptest.NewRecorder()
	respond(w, httptest.NewRequest("POST", "/jobs", nil), 0, nil, wire.Refuse(wire.Full, "the limit of 5 jobs is reached"))
	require.Equal(t, http.StatusTooManyRequests, w.Code)
	require.Equal(t, "5", w.Header().Get("Retry-After"))
	require.Contains(t, w.Body.String(), "limit of 5 jobs")
}

func TestSnoozeReleaseAndRescheduleSetDueTime(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "a", Queue: "default", Tries: 2})
	waits := func(runs int, about time.Duration) {
		t.Helper()
		j := f.await("a", jobs.Waiting)
		require.Equal(t, runs, j.Runs)
		require.WithinDuration(t, time.Now().Add(about), j.Due, 30*time.Minute)
		require.Empty(t, f.lease(`{}`))
		f.want(204, "POST", "/jobs/a/run", "")
	}
	j := f.lease(`{}`)[0]
	f.want(409, "POST", "/jobs/a/run", "")
	f.finish(400, j, "snooze", "")
	f.finish(400, j, "snooze", `,"delay_ms":18446744073711`)
	f.finish(400, j, "fail", `,"retry":false,"retry_after_ms":1`)
	for range 2 {
		f.finish(204, j, "snooze", `,"delay_ms":7200000`)
	}
	waits(0, 2*time.Hour)
	f.finish(204, f.lease(`{}`)[0], "release", "")
	f.finish(409, j, "release", "")
	f.finish(204, f.lease(`{}`)[0], "fail", `,"retry_after_ms":18000000`)
	waits(1, 5*time.Hour)
	f.want(204, "POST", "/job/reschedule?id=a", `{"delay_ms":10800000}`)
	waits(1, 3*time.Hour)
	f.want(204, "POST", "/jobs/a/reschedule", `{"due":"`+time.Now().Add(9*time.Hour).Format(time.RFC3339)+`"}`)
	waits(1, 9*time.Hour)
	f.want(400, "POST", "/jobs/a/reschedule", `{}`)
	f.want(400, "POST", "/jobs/a/reschedule", `{"due":"2200-01-01T00:00:00Z","delay_ms":0}`)
	f.want(404, "POST", "/jobs/none/run", "")
}

func TestQueueLimitsAreSetOneAtATime(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{Queue: "q"}, jobs.Job{Queue: "q"})
	f.want(200, "PUT", "/queues/q/limits", `{"max_running":1}`)
	require.Len(t, f.lease(`{"queue":"q","count":2}`), 1)
	want := map[string]any{"max_running": 1.0, "max_rate": 0.5}
	require.Equal(t, want, f.want(200, "PUT", "/queue/limits?queue=q", `{"max_rate":0.5}`))
	for _, body := range []string{`{}`, `{"max_running":-1}`, `{"max_rate":-1}`, `{"max_rate":1e-9}`, `{"max_rate":"1"}`} {
		f.want(400, "PUT", "/queues/q/limits", body)
	}
	require.Equal(t, want, f.want(200, "GET", "/queues/q/limits", ""))
	f.want(200, "PUT", "/queues/q/limits", `{"max_running":0,"max_rate":0}`)
	require.Len(t, f.lease(`{"queue":"q","count":2}`), 1)
}

func TestRequestIDMakesRetryAndBulkChangesIdempotent(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "a", Queue: "default", Tries: 1})
	fail := func() { f.finish(204, f.lease(`{}`)[0], "fail", "") }
	fail()
	for path, status := range map[string]int{"/jobs/a/retry?request_id=1": 204, "/jobs/retry?all=true&request_id=1": 200, "/job/retry?id=a": 204} {
		first := f.send("POST", path, "", "Idempotency-Key", "2")
		require.Equal(t, status, first.Code)
		fail()
		again := f.send("POST", path, "", "Idempotency-Key", "2")
		require.Equal(t, []any{status, first.Body.String()}, []any{again.Code, again.Body.String()})
		require.Empty(t, f.lease(`{}`), path)
	}
	for _, id := range []string{"b", "c"} {
		f.submit(jobs.Job{ID: id, Queue: "q"})
		require.Equal(t, 1.0, f.want(200, "POST", "/jobs/cancel?queue=q&request_id=1", "")["count"])
	}
	f.await("c", jobs.Waiting)
}

// A repeated request must not undo the change that another has made since.
func TestRequestIDKeepsALaterChange(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "a", Queue: "q", Due: time.Now().Add(time.Hour)})
	type request struct{ method, path, body string }
	pause, resume := request{"POST", "/queues/q/pause", ""}, request{"POST", "/queues/q/resume", ""}
	postpone := request{"POST", "/jobs/a/reschedule", `{"due":"2200-01-01T00:00:00Z"}`}
	send := func(q request, query string) {
		w := f.send(q.method, q.path+query, q.body)
		require.Less(t, w.Code, 300, "%v: %s", q, w.Body)
	}
	observe := func() []any {
		stats, err := f.c.Stats(t.Context())
		require.NoError(t, err)
		j, err := f.c.Get(t.Context(), "a")
		require.NoError(t, err)
		return []any{stats.Paused, stats.Retention, j.State, j.Due}
	}

	for i, tc := range []struct{ repeated, later request }{
		{pause, resume},
		{resume, pause},
		{request{"POST", "/jobs/a/run", ""}, postpone},
		{request{"POST", "/jobs/a/reschedule", `{"delay_ms":60000}`}, postpone},
		{request{"PUT", "/retention", `{"done_ms":3600000}`}, request{"PUT", "/retention", `{"done_ms":7200000}`}},
		{request{"DELETE", "/jobs/a", ""}, request{"POST", "/jobs", `{"id":"a","replace":true,"request_id":"new"}`}},
	} {
		once := fmt.Sprint("?request_id=", i)
		send(tc.repeated, once)
		first := observe()
		send(tc.later, "")
		want := observe()
		require.NotEqual(t, first, want, tc.later)

		send(tc.repeated, once)
		require.Equal(t, want, observe(), tc.repeated)
	}
}
