package api

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
)

func TestJobHistoryAndListFilters(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "a", Queue: "default", Backoff: time.Hour}, jobs.Job{ID: "b", Queue: "other"}, jobs.Job{ID: "c", Queue: "other"})
	f.finish(204, f.lease(`{"worker":"w"}`)[0], "fail", `,"output":"first","retry_after_ms":0`)
	f.finish(204, f.lease(`{"wait_ms":60000}`)[0], "fail", `,"output":"second"`)
	j := f.want(200, "GET", "/jobs/a", "")
	require.Subset(t, j["errors"].([]any)[0], map[string]any{"run": 1.0, "worker": "w", "output": "first"})
	require.Subset(t, j["errors"].([]any)[1], map[string]any{"run": 2.0, "output": "second"})
	for _, field := range []string{"submitted", "started", "failing_since"} {
		require.Contains(t, j, field)
	}
	require.NotContains(t, j, "ended")
	require.Subset(t, f.want(200, "GET", "/stats", "")["queues"].([]any)[0], map[string]any{"retrying": 1.0, "failing_since": j["failing_since"]})

	ids := func(query string) (all string) {
		for _, j := range f.want(200, "GET", "/jobs?"+query, "")["jobs"].([]any) {
			all += j.(map[string]any)["id"].(string)
		}
		return all
	}
	require.Equal(t, "a", ids("retrying=true"))
	require.Equal(t, "cba", ids("order=newest"))
	require.Equal(t, "abc", ids("order=oldest&retrying=false"))
}

func TestWaitReturnsEndedJobOr202OnTimeout(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "a", Queue: "default"})
	f.want(404, "GET", "/jobs/none/wait", "")
	f.want(400, "GET", "/jobs/a/wait?wait_ms=60001", "")
	for _, ms := range []string{"0", "20"} {
		require.Equal(t, "waiting", f.want(202, "GET", "/job/wait?id=a&wait_ms="+ms, "")["state"])
	}
	drain, w := make(chan struct{}), httptest.NewRecorder()
	close(drain)
	began := time.Now()
	f.h.ServeHTTP(w, httptest.NewRequestWithContext(WithDrain(t.Context(), drain), "GET", "/jobs/a/wait?wait_ms=60000", nil))
	require.Equal(t, http.StatusAccepted, w.Code)
	require.Less(t, time.Since(began), time.Minute)

	ended := make(chan *httptest.ResponseRecorder)
	go func() { ended <- f.send("GET", "/jobs/a/wait?wait_ms=60000", "") }()
	f.finish(204, f.lease(`{}`)[0], "done", `,"output":"42"`)
	w = <-ended
	require.Equal(t, http.StatusOK, w.Code)
	require.Contains(t, w.Body.String(), `"output":"42"`)
}

func TestWaitsBeyondTheLimitAreRefused(t *testing.T) {
	var w waiter
	w.active.Store(maxWaits)
	_, _, err := w.serve(httptest.NewRequestWithContext(t.Context(), "GET", "/job/wait?id=a", nil))
	require.Equal(t, http.StatusTooManyRequests, statusOf(err))
	require.EqualValues(t, maxWaits, w.active.Load())
}
