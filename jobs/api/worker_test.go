package api

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/internal/procgroup"
	"github.com/fdengine/fullduplex/jobs/wire"
)

// fixture is the HTTP API of one node, and a Go client for setting up and checking its jobs.
type fixture struct {
	t *testing.T
	c *jobs.Client
	h http.Handler
}

func newFixture(t *testing.T) fixture {
	t.Parallel()
	c := start(t)
	return fixture{t, c, New(c)}
}

func (f fixture) want(status int, method, path, body string) map[string]any {
	f.t.Helper()
	got, answer := do(f.t, f.h, method, path, body)
	require.Equal(f.t, status, got, "%s %s %.100s: %.300v", method, path, body, answer)
	return answer
}

func (f fixture) submit(all ...jobs.Job) {
	for _, j := range all {
		_, err := f.c.Submit(f.t.Context(), j)
		require.NoError(f.t, err)
	}
}

func (f fixture) lease(body string) (all []map[string]any) {
	f.t.Helper()
	for _, j := range f.want(200, "POST", "/leases", body)["jobs"].([]any) {
		all = append(all, j.(map[string]any))
	}
	return all
}

// finish posts a worker's verb, such as "done" or "renew", for the leased job j and requires the
// given status. fields is JSON text that follows the token in the body.
func (f fixture) finish(status int, j map[string]any, verb, fields string) {
	f.t.Helper()
	f.want(status, "POST", fmt.Sprintf("/jobs/%s/%s", j["url_id"], verb), fmt.Sprintf(`{"token":%q%s}`, j["token"], fields))
}

// await has a long limit, because each pause of the process gives a running job another 10 s.
func (f fixture) await(id string, state jobs.State) (j *jobs.Record) {
	f.t.Helper()
	require.Eventually(f.t, func() bool {
		j, _ = f.c.Get(f.t.Context(), id)
		return j != nil && j.State == state
	}, 2*time.Minute, 10*time.Millisecond, "%q is %s", id, state)
	return j
}

// poll starts a long poll in the background and sends its response body to bodies.
func (f fixture) poll(ctx context.Context, bodies chan<- string, fields string) {
	go func() {
		w := httptest.NewRecorder()
		f.h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "POST", "/leases", strings.NewReader(`{"wait_ms":60000,`+fields+`}`)))
		bodies <- w.Body.String()
	}()
}

func TestABinaryJobIsLeasedRenewedAndCompleted(t *testing.T) {
	f := newFixture(t)
	payload := bytes.Repeat([]byte{0xff, 0}, wire.MaxPayload/2)
	encoded := base64.StdEncoding.EncodeToString(payload)
	f.want(201, "POST", "/jobs", "\ufeff"+`{"id":"a","payload_base64":"`+encoded+`"}`)
	j := f.lease(`{"worker":"w","lease_ms":1200000}`)[0] // long enough not to expire on a slow machine
	require.True(t, encoded == j["payload_base64"])
	running := f.await("a", jobs.Running)
	require.True(t, bytes.Equal(payload, running.Payload))
	require.Equal(t, fmt.Sprint(running.Token), j["token"])

	token := fmt.Sprintf(`{"token":%q`, j["token"])
	f.want(204, "POST", "/jobs/a/renew", token+`,"lease_ms":7200000}`)
	require.Greater(t, time.Until(f.await("a", jobs.Running).Until), time.Hour)
	for _, verb := range []string{"renew", "done", "fail"} {
		f.want(409, "POST", "/jobs/a/"+verb, `{"token":"9007199254740993"}`)
	}
	for range 2 {
		f.want(204, "POST", "/job/done?id=a", token+`,"output_base64":"/wA="}`)
	}
	require.Equal(t, []byte{0xff, 0}, f.await("a", jobs.Done).Output)
	require.Equal(t, "/wA=", f.want(200, "GET", "/jobs/a", "")["output_base64"])
}

func TestTokensKeepAll64Bits(t *testing.T) {
	b, err := json.Marshal(fromLeased(&jobs.Record{Token: math.MaxUint64}))
	require.NoError(t, err)
	require.Contains(t, string(b), `"token":"18446744073709551615"`)
	var h holder
	require.NoError(t, json.Unmarshal(b, &h))
	j, err := h.job(httptest.NewRequestWithContext(t.Context(), "POST", "/job/done?id=a", nil))
	require.NoError(t, err)
	require.Equal(t, uint64(math.MaxUint64), j.Token)
}

func TestAFailedRunIsRetriedUnlessTheWorkerForbidsIt(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "a", Queue: "default", Backoff: time.Millisecond})
	for _, rest := range []string{``, `,"retry":false,"output":"` + strings.Repeat("x", wire.MaxOutput) + `end"`} {
		f.want(204, "POST", "/jobs/a/fail", fmt.Sprintf(`{"token":%q%s}`, f.lease(`{"wait_ms":60000}`)[0]["token"], rest))
	}
	j := f.await("a", jobs.Failed)
	require.Equal(t, 2, j.Runs)
	require.True(t, bytes.HasSuffix(j.Output, []byte("xend")))
}

func TestARequestIDMakesALeaseIdempotentForItsWorker(t *testing.T) {
	f := newFixture(t)
	f.submit(jobs.Job{ID: "a", Queue: "default", Tries: 1}, jobs.Job{ID: "b", Queue: "default"})
	first := f.lease(`{"worker":"w","request_id":"1"}`)
	f.h = New(f.c) // simulates a second API process
	require.Equal(t, first, f.lease(`{"worker":"w","request_id":"1"}`))
	require.Equal(t, "b", f.lease(`{"worker":"other","request_id":"1"}`)[0]["id"])
}

func TestRepeatedMultiQueueLongPollSupersedesTheFirst(t *testing.T) {
	f := newFixture(t)
	bodies := make(chan string, 2)
	for range 2 {
		f.poll(t.Context(), bodies, `"queues":["p","q"],"request_id":"1"`)
	}
	require.JSONEq(t, `{"jobs":[]}`, <-bodies)
	f.want(201, "POST", "/jobs", `{"id":"a","queue":"q"}`)
	require.Contains(t, <-bodies, `"id":"a"`)
}

func TestNothingIsLeasedToDisconnectedClient(t *testing.T) {
	f := newFixture(t)
	s := httptest.NewServer(f.h)
	defer s.Close()
	impatient := http.Client{Timeout: 300 * time.Millisecond}
	_, err := impatient.Post(s.URL+"/leases", "", strings.NewReader(`{"worker":"gone","wait_ms":60000,"lease_ms":3600000}`))
	require.Error(t, err)
	began := time.Now()
	s.Close() // waits for the handler
	require.Less(t, time.Since(began), 45*time.Second)
	require.Empty(t, f.lease(`{"wait_ms":1200}`))
	f.submit(jobs.Job{ID: "a", Queue: "default"})
	require.Equal(t, 1.0, f.lease(`{}`)[0]["runs"])
}

func TestDrainingEndsLongPolls(t *testing.T) {
	f := newFixture(t)
	drain, bodies := make(chan struct{}), make(chan string, 1)
	f.poll(WithDrain(t.Context(), drain), bodies, `"queue":"q"`)
	close(drain)
	select {
	case body := <-bodies:
		require.JSONEq(t, `{"jobs":[]}`, body)
	case <-time.After(45 * time.Second):
		t.Fatal("the poll continues")
	}
}

func TestLeaseRequestsBeyondTheLimitAreRefused(t *testing.T) {
	l := newLeaser(nil, nil)
	var end func()
	for i := range maxPolls {
		var err error
		_, end, err = l.begin(t.Context(), fmt.Sprint(i))
		require.NoError(t, err)
	}
	_, _, err := l.begin(t.Context(), "more")
	require.Equal(t, http.StatusTooManyRequests, statusOf(err))
	end()
	_, _, err = l.begin(t.Context(), "more")
	require.NoError(t, err)
}

func TestThePythonExampleWorks(t *testing.T) {
	python, err := exec.LookPath("python3")
	if err != nil {
		t.Skip("python3 is not installed")
	}
	f := newFixture(t)
	lose := make(chan struct{}, 1)
	lose <- struct{}{}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-lose: // execute the first lease request, but drop its response
			f.h.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		default:
			f.h.ServeHTTP(w, r)
		}
	}))
	defer s.Close()
	f.submit(jobs.Job{ID: "../\xff", Queue: "p", Tries: 1, Payload: []byte("grün")}, jobs.Job{ID: "binary", Queue: "q", Payload: []byte{0xff}})
	ctx, cancel := context.WithCancel(t.Context())
	output := make(chan []byte)
	go func() {
		b, _ := procgroup.Command{Args: []string{python, "example/worker.py", s.URL, "p", "q"}, Env: append(os.Environ(), "no_proxy=*"), MaxOutput: 4096}.Run(ctx)
		output <- b
	}()
	defer func() {
		cancel()
		t.Logf("%s", <-output)
	}()
	require.Equal(t, "GRÜN", string(f.await("../\xff", jobs.Done).Output))
	require.Equal(t, 1, f.await("binary", jobs.Failed).Runs)
}

func TestPythonExampleRunsJobOnceWhateverHandlerReturns(t *testing.T) {
	python, err := exec.LookPath("python3")
	if err != nil {
		t.Skip("python3 is not installed")
	}
	f := newFixture(t)
	s := httptest.NewServer(f.h)
	defer s.Close()
	outputs := map[string]string{"None": "", "'sent'": "sent", "bytearray(b'x')": "x"}
	for result := range outputs {
		f.submit(jobs.Job{ID: result, Queue: "q", Tries: 1, Payload: []byte(result)})
	}
	f.submit(jobs.Job{ID: "number", Queue: "q", Payload: []byte("7")})
	const program = `import sys, worker
worker.handle = lambda payload, lost: eval(payload)
while leased := worker.lease(sys.argv[1], ["q"], 0):
    worker.run(sys.argv[1], leased[0])`
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	output, err := procgroup.Command{
		Args: []string{python, "-B", "-c", program, s.URL}, MaxOutput: 4096,
		Env: append(os.Environ(), "no_proxy=*", "PYTHONPATH=example"),
	}.Run(ctx)
	require.NoError(t, err, "%s", output)
	require.Equal(t, 1, f.await("number", jobs.Failed).Runs)
	for result, want := range outputs {
		require.Equal(t, want, string(f.await(result, jobs.Done).Output))
	}
}

func TestPythonExampleReleasesJobWhenStopped(t *testing.T) {
	python, err := exec.LookPath("python3")
	if err != nil || runtime.GOOS == "windows" {
		t.Skip("needs python3 and SIGTERM")
	}
	f := newFixture(t)
	s := httptest.NewServer(f.h)
	defer s.Close()
	f.submit(jobs.Job{ID: "a", Queue: "q", Tries: 1})
	const program = `import os, sys, worker
worker.handle = lambda payload, lost: os.kill(os.getpid(), 15) or lost.wait() and b"partial"
worker.work(sys.argv[1], ["q"])`
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	output, err := procgroup.Command{
		Args: []string{python, "-B", "-c", program, s.URL}, MaxOutput: 4096,
		Env: append(os.Environ(), "no_proxy=*", "PYTHONPATH=example", "JOBD_STOP_TIMEOUT=0.1"),
	}.Run(ctx)
	require.NoError(t, err, "%s", output)
	j := f.await("a", jobs.Waiting)
	require.Zero(t, j.Runs)
	require.NotZero(t, j.Started)
}

// encoding/json limits the depth of a whole response, so a payload just below that limit does not fit into one.
func TestOnlyTheDeepestPayloadsAreLeasedAsStrings(t *testing.T) {
	f := newFixture(t)
	streamed := strings.Repeat("[],", 10_000) + `"` + strings.Repeat("x", membudget.Small) + `"`
	for _, inmost := range []string{"[]", streamed} {
		for _, depth := range []int{2, 9997, 9998, 10_000, 10_001} {
			payload := strings.Repeat("[", depth-1) + inmost + strings.Repeat("]", depth-1)
			queue := fmt.Sprint(depth, "-", len(inmost)) // an earlier job's lease may expire
			f.submit(jobs.Job{Queue: queue, Payload: []byte(payload)})
			leased := f.lease(`{"queue":"` + queue + `"}`)
			require.Len(t, leased, 1)
			require.Equal(t, base64.StdEncoding.EncodeToString([]byte(payload)), leased[0]["payload_base64"])
			_, isString := leased[0]["payload"].(string)
			require.Equal(t, depth > 9997, isString, "depth %d, %d bytes", depth, len(payload))
		}
	}
}
