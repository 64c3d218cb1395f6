package api

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
	"github.com/fdengine/fullduplex/jobs/server"
	"github.com/fdengine/fullduplex/jobs/wire"
)

var moment = time.Unix(1_700_000_000, 0)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// start starts a node, waits until it is the leader, and returns a client. Unlike the client of
// "jobd api", it does not set FailFast, which would turn delays on a busy machine into status 503.
func start(t *testing.T) *jobs.Client {
	c := testnode.Connect(t, jobs.Options{Addrs: []string{testnode.Start(t, server.Options{}).Addr()}, ReadTimeout: time.Minute})
	_, err := c.Stats(t.Context())
	require.NoError(t, err)
	return c
}

// openAPIPaths returns the "paths" object of openapi.json, keyed by path and then by method.
var openAPIPaths = sync.OnceValue(func() map[string]map[string]json.RawMessage {
	var doc struct {
		Paths map[string]map[string]json.RawMessage
	}
	if err := json.Unmarshal(description, &doc); err != nil {
		panic(err)
	}
	return doc.Paths
})

type operation struct {
	Parameters []struct {
		Name string
		Ref  string `json:"$ref"`
	}
	RequestBody json.RawMessage
	Responses   map[string]json.RawMessage
}

// openAPIOperation returns the operation that openapi.json defines for pattern, including the
// parameters that all methods of its path share.
func openAPIOperation(t *testing.T, pattern string) (o operation) {
	method, path, _ := strings.Cut(pattern, " ")
	require.NoError(t, json.Unmarshal(openAPIPaths()[path][strings.ToLower(method)], &o), pattern)
	if raw := openAPIPaths()[path]["parameters"]; raw != nil {
		var shared operation
		require.NoError(t, json.Unmarshal(raw, &shared.Parameters))
		o.Parameters = append(o.Parameters, shared.Parameters...)
	}
	return o
}

// do serves a request and returns the response's status and JSON fields. It fails the test unless
// openapi.json lists that status for the route.
func do(t *testing.T, h http.Handler, method, path, body string) (int, map[string]any) {
	w := httptest.NewRecorder()
	r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
	h.ServeHTTP(w, r)
	require.Contains(t, openAPIOperation(t, r.Pattern).Responses, strconv.Itoa(w.Code), "openapi.json, %s: %s", r.Pattern, w.Body)
	var fields map[string]any
	if w.Body.Len() > 0 {
		require.NoError(t, json.Unmarshal(w.Body.Bytes(), &fields), w.Body)
	}
	if w.Code == http.StatusServiceUnavailable {
		require.Equal(t, "1", w.Header().Get("Retry-After"))
	}
	return w.Code, fields
}

func TestSubmitGetCancelAndRetryOverHTTP(t *testing.T) {
	t.Parallel()
	c := start(t)
	h := New(c)
	for _, q := range []struct {
		method, path, body string
		status             int
		field              string
		want               any
	}{
		{"POST", "/jobs", `{"id":"a/1","queue":"mail","payload":{"to": "ann"},"tries":1}`, 201, "id", "a/1"},
		{"POST", "/jobs", `{"id":"a/1","queue":"mail","payload":{"to": "ann"},"tries":1}`, 200, "id", "a/1"},
		{"POST", "/jobs", `{"id":"a/1","queue":"mail"}`, 409, "error", `CONFLICT the id belongs to another job, of queue "mail"`},
		{"POST", "/jobs", `{"id":"b","color":"red"}`, 400, "", nil},
		{"POST", "/jobs", `{"id":"b","tries":-1}`, 400, "", nil},
		{"POST", "/jobs", `{"id":"b"} {"id":"c"}`, 400, "", nil},
		{"POST", "/jobs", `{"payload":"` + strings.Repeat("x", 2<<20) + `"}`, 413, "", nil},
		{"GET", "/jobs/a%2F1", "", 200, "payload", map[string]any{"to": "ann"}},
		{"GET", "/jobs/b", "", 404, "error", "NOJOB"},
		{"GET", "/jobs?queue=mail&count=1", "", 200, "next", 0.0},
		{"GET", "/jobs?count=x", "", 400, "", nil},
		{"POST", "/jobs/a%2F1/retry", "", 409, "", nil},
		{"GET", "/stats", "", 200, "workers", []any{}},
		{"DELETE", "/jobs/a%2F1", "", 204, "", nil},
		{"GET", "/jobs/a%2F1", "", 200, "state", "canceled"},
		{"DELETE", "/jobs/b", "", 404, "", nil},
	} {
		status, answer := do(t, h, q.method, q.path, q.body)
		require.Equal(t, q.status, status, "%s %.40s %.60s: %v", q.method, q.path, q.body, answer)
		if q.field != "" {
			require.Equal(t, q.want, answer[q.field])
		}
	}
}

func TestNoLeaderReturns503WithRetryAfter(t *testing.T) {
	t.Parallel()
	addrs := testserver.FreeAddrs(t, 3)
	testnode.Start(t, server.Options{Addr: addrs[0], Peers: addrs})
	h := New(testnode.Connect(t, jobs.Options{Addrs: addrs[:1], FailFast: true}))
	for _, q := range [][3]string{{"GET", "/stats"}, {"GET", "/jobs/a/wait?wait_ms=50"}, {"POST", "/jobs/batch", `{"jobs":[{}]}`}} {
		status, answer := do(t, h, q[0], q[1], q[2])
		require.Equal(t, http.StatusServiceUnavailable, status)
		require.Contains(t, answer["error"], "cluster not ready")
	}
}

func TestCrossSiteSubmitIsForbidden(t *testing.T) {
	w := httptest.NewRecorder()
	r := httptest.NewRequestWithContext(t.Context(), "POST", "/jobs", strings.NewReader("{}"))
	r.Header.Set("Sec-Fetch-Site", "cross-site")
	New(nil).ServeHTTP(w, r)
	require.Equal(t, http.StatusForbidden, w.Code)
}

func TestOpenAPIMatchesRoutesAndSchemas(t *testing.T) {
	var doc struct {
		Paths      map[string]map[string]json.RawMessage
		Components struct {
			Schemas map[string]struct{ Properties map[string]any }
		}
	}
	require.NoError(t, json.Unmarshal(description, &doc))
	served, described := []string{}, []string{}
	for pattern, rt := range routes(nil, memory{}) {
		served = append(served, pattern)
		o, params := openAPIOperation(t, pattern), []string{}
		for _, p := range o.Parameters {
			if strings.HasSuffix(p.Ref, "/RequestID") {
				params = append(params, "request_id")
			} else if p.Ref == "" {
				params = append(params, p.Name)
			}
		}
		require.ElementsMatch(t, rt.params, params, pattern)
		require.Equal(t, rt.body > 0, o.RequestBody != nil, pattern)
	}
	for path, methods := range doc.Paths {
		for method := range methods {
			if method != "parameters" {
				described = append(described, strings.ToUpper(method)+" "+path)
			}
		}
	}
	require.ElementsMatch(t, served, described)

	full := wire.Record{Job: wire.Job{ID: "a", Queue: "\xff", Payload: []byte("text"), Priority: 1, Due: moment, Tries: 1, Backoff: 1e9}}
	full.State = wire.Failed
	full.Index = 1
	full.Runs = 1
	full.Worker = "w"
	full.Output = []byte("\xff" + strings.Repeat("o", wire.ListOutput-1))
	full.Submitted = moment
	full.Started = moment
	full.Ended = moment
	full.FailingSince = moment
	full.Errors = make([]wire.RunError, 1)
	for name, value := range map[string]any{
		"Record": fromListed(&full), "Made": submitResponse{State: wire.Done}, "Page": jobPage{}, "Stats": stats{Full: "f"}, "Queue": queue{Oldest: moment, FailingSince: moment},
		"Worker": worker{}, "RunError": runError{Reason: "r", outputNotes: outputNotes{true, true}}, "Limits": limits{}, "Snooze": snooze{}, "Release": holder{}, "Schedule": schedule{},
		"Batch": batch{}, "BatchResults": batchResults{}, "BatchResult": batchResult{201, "a", 1, wire.Done, "e"},
		"LeaseRequest": leaseRequest{}, "Leases": leasedJobs{}, "Renewal": renewal{}, "Result": result{}, "Failure": failure{},
		"Changed": changed{}, "Retention": retention{}, "Job": submission{job: fromRecord(&full).job},
	} {
		b, err := json.Marshal(value)
		require.NoError(t, err)
		var has map[string]any
		require.NoError(t, json.Unmarshal(b, &has))
		for field := range doc.Components.Schemas[name].Properties {
			require.Contains(t, has, field, name)
			delete(has, field)
		}
		require.Empty(t, has, name)
	}
}
