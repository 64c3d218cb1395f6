//go:build unix

package compat_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// fetch sends a request written as "METHOD PATH [BODY]".
func fetch(t *testing.T, server *testserver.Process, request string) (status int, mediaType, body string) {
	t.Helper()
	method, rest, _ := strings.Cut(request, " ")
	path, content, _ := strings.Cut(rest, " ")
	req, err := http.NewRequest(method, "http://"+server.Addr()+path, strings.NewReader(content))
	require.NoError(t, err)
	req.Close = true
	res, err := (&http.Client{Timeout: time.Minute}).Do(req)
	require.NoError(t, err, request)
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	require.NoError(t, err, request)
	mediaType, _, _ = strings.Cut(res.Header.Get("Content-Type"), ";")
	return res.StatusCode, mediaType, string(b)
}

// addRoutes adds the status and media type of each response, and its JSON fields or metrics.
func (f *facts) addRoutes(t *testing.T, name string, server *testserver.Process, requests ...string) {
	for _, request := range requests {
		status, mediaType, body := fetch(t, server, request)
		label := name + " " + request + ":"
		f.add("%s %d %q", label, status, mediaType)
		switch {
		case strings.HasPrefix(request, "HEAD "): // has no body
		case request == "GET /metrics":
			for _, line := range lines(body) {
				if strings.HasPrefix(line, "# TYPE") {
					f.add("%s %s", label, line)
				} else if series, _, _ := strings.Cut(line, " "); series != "#" {
					series, _, _ = strings.Cut(series, "{version=") // the version label differs in each release
					f.add("%s %s", label, series)
				}
			}
		case request == "GET /openapi.json", strings.HasSuffix(request, "?stats"):
			// The OpenAPI document and the status page's data have no stable structure, so check
			// only that they are JSON.
			require.True(t, json.Valid([]byte(body)), "%s %s", label, body)
		case mediaType == "application/json":
			var value any
			require.NoError(t, json.Unmarshal([]byte(body), &value))
			f.addShape(label+" ", value)
		}
	}
}

func TestReleasedRoutesAnswerAsBefore(t *testing.T) {
	node := startJobd(t, t.TempDir())
	api := listening(t, "jobd api --to jobd://"+node.Addr()+" --listen")
	proxy := listening(t, "fdproxy --to redis://"+node.Addr()+" --listen 127.0.0.1:0 --status") // the proxy does not dial its backend until a client connects
	conn := connect(t, node)
	ask(t, conn, "SUBMIT failed q text TRIES 1")
	ask(t, conn, "FAIL failed %s output", lease(t, conn, "q"))

	const submit = `POST /jobs {"id":"a","queue":"q","payload":1,"priority":1,"due":"2200-01-01T00:00:00Z","tries":2,"backoff_ms":5}`
	var f facts
	f.addRoutes(t, "jobd api", api,
		submit, submit, `POST /jobs {"id":"a","payload":2}`, "POST /jobs {",
		"GET /jobs/a", "GET /jobs/failed", "GET /jobs/none",
		"GET /jobs?count=1", "GET /jobs?queue=q&state=waiting&after=0", "GET /jobs?after=x", "GET /stats",
		"POST /jobs/failed/retry", "POST /jobs/none/retry", "DELETE /jobs/a", "DELETE /jobs/none",
		"GET /", "GET /openapi.json", "GET /connection", "GET /connection?stats")
	f.addRoutes(t, "jobd", node, "GET /metrics", "GET /backup")
	f.addRoutes(t, "fdproxy", proxy, "GET /", "GET /?stats")
	if status, _, _ := fetch(t, api, "GET /healthz"); status == http.StatusOK { // absent in the first release
		f.addRoutes(t, "jobd", node, "GET /healthz", "GET /readyz")
		f.addRoutes(t, "fdproxy", proxy, "GET /healthz")
		f.addControlRoutes(t, api)
		f.addWorkerRoutes(t, api)
	}
	if status, _, _ := fetch(t, api, "GET /queues/q/limits"); status == http.StatusOK { // absent in the first two releases
		f.addTimingRoutes(t, api)
	}
	if _, mediaType, _ := fetch(t, proxy, "GET /metrics"); mediaType == "text/plain" { // earlier releases serve the status page at this path
		f.addRoutes(t, "fdproxy", proxy, "GET /metrics")
	}
	if status, _, _ := fetch(t, api, "OPTIONS /healthz"); status == http.StatusOK { // earlier releases refuse the method
		checks := []string{"HEAD /healthz", "HEAD /readyz", "OPTIONS /healthz", "OPTIONS /readyz"}
		f.addRoutes(t, "jobd", node, checks...)
		f.addRoutes(t, "jobd api", api, checks...)
		f.addRoutes(t, "fdproxy", proxy, "HEAD /livez", "OPTIONS /livez")
	}
	f.check(t, "routes.txt")
}

func (f *facts) addControlRoutes(t *testing.T, api *testserver.Process) {
	f.addRoutes(t, "jobd api", api, "GET /healthz", "GET /readyz",
		`POST /jobs {"id":"b","queue":"c","payload_base64":"AA==","timeout_ms":60000}`,
		"GET /job?id=b", "GET /job?id=none", "POST /job/retry?id=b", "DELETE /job?id=b",
		"POST /queues/c/pause", "POST /queues/c/resume", "POST /queue/pause?queue=c", "POST /queue/resume?queue=c",
		"POST /jobs/retry?queue=c", "POST /jobs/retry?all=true", "POST /jobs/retry", "POST /jobs/cancel?queue=c&state=waiting",
		`PUT /retention {"done_ms":86400000,"failed_ms":86400000}`, "GET /retention")
}

func (f *facts) addTimingRoutes(t *testing.T, api *testserver.Process) {
	const replace = `POST /jobs {"id":"t","queue":"t","replace":true,"request_id":"r"}`
	f.addRoutes(t, "jobd api", api,
		`POST /jobs/batch {"jobs":[{"id":"t","queue":"t"},{"tries":-1}]}`, "GET /jobs/t/wait?wait_ms=1",
		`POST /jobs/t/reschedule {"delay_ms":60000}`, `POST /job/reschedule?id=t {"due":"2200-01-01T00:00:00Z"}`,
		"POST /jobs/t/run", "POST /job/run?id=t", "DELETE /jobs/t?request_id=r", "GET /job/wait?id=t", replace, replace,
		`PUT /queues/t/limits {"max_running":5}`, `PUT /queue/limits?queue=t {"max_rate":0}`, "GET /queues/t/limits", "GET /queue/limits?queue=t",
		"POST /jobs/retry?queue=t&request_id=r", "POST /jobs/cancel?queue=none&request_id=r")
	for _, request := range []string{
		`POST /jobs/t/release {"token":%q}`, `POST /job/release?id=t {"token":%q}`,
		`POST /jobs/t/snooze {"token":%q,"delay_ms":0}`, `POST /job/snooze?id=t {"token":%q,"delay_ms":0}`,
		`POST /jobs/t/fail {"token":%q,"output":"o","retry_after_ms":3600000}`,
	} {
		status, _, _ := fetch(t, api, fmt.Sprintf(request, leaseToken(t, api, `POST /leases {"queue":"t","wait_ms":30000}`)))
		f.add("jobd api %s: %d", request, status)
	}
	f.addRoutes(t, "jobd api", api, "GET /jobs?queue=t&retrying=true&order=newest")
}

// leaseToken sends a lease request, which must return exactly one job, and returns that job's lease
// token.
func leaseToken(t *testing.T, api *testserver.Process, request string) string {
	var leased struct{ Jobs []struct{ Token string } }
	_, _, body := fetch(t, api, request)
	require.NoError(t, json.Unmarshal([]byte(body), &leased))
	require.Len(t, leased.Jobs, 1)
	return leased.Jobs[0].Token
}

func (f *facts) addWorkerRoutes(t *testing.T, api *testserver.Process) {
	for i, route := range []string{"/jobs/%[1]s/%[2]s", "/job/%[2]s?id=%[1]s"} {
		for _, end := range []string{"done", "fail"} {
			id := fmt.Sprint(end, i)
			leaseIt := `POST /leases {"queues":["w"],"worker":"w","request_id":"` + id + `","count":1,"lease_ms":3600000,"wait_ms":0}`
			f.addRoutes(t, "jobd api", api, `POST /jobs {"id":"`+id+`","queue":"w","payload":1,"tries":1}`, leaseIt)
			token := leaseToken(t, api, leaseIt) // repeating the request id returns the same job
			for step, verb := range []string{"renew", end, "renew"} {
				path := fmt.Sprintf(route, id, verb)
				status, _, _ := fetch(t, api, "POST "+path+` {"token":"`+token+`"}`)
				f.add("jobd api POST %s, step %d: %d", path, step, status)
			}
		}
	}
}
