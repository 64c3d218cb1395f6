package api

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/membudget"
	"github.com/fdengine/fullduplex/jobs/internal/membudget/pooltest"
	"github.com/fdengine/fullduplex/jobs/wire"
)

const smallTotal = 2 << 20

// newSmallFixture returns an API whose memory pools have smallTotal bytes each.
func newSmallFixture(t *testing.T, patience time.Duration) (fixture, memory) {
	f, mux := newFixture(t), http.NewServeMux()
	m := memory{membudget.New(smallTotal, patience), membudget.New(smallTotal, patience), membudget.New(smallTotal, patience)}
	for pattern, h := range routes(f.c, m) {
		mux.Handle(pattern, h)
	}
	f.h = mux
	t.Cleanup(func() {
		for _, pool := range []*membudget.Pool{m.bodies, m.replies, m.leases} {
			pooltest.AwaitEmpty(t, pool)
		}
	})
	return f, m
}

// begin serves a request in the background and returns a channel for the response. The request has
// no Content-Length unless body is a strings.Reader.
func (f fixture) begin(ctx context.Context, method, path string, body io.Reader) <-chan *httptest.ResponseRecorder {
	done := make(chan *httptest.ResponseRecorder, 1)
	go func() {
		w := httptest.NewRecorder()
		f.h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, path, body))
		done <- w
	}()
	return done
}

func chunked(body string) io.Reader { return io.MultiReader(strings.NewReader(body)) }

// largeSize is the size of a payload that needs a share of a memory pool.
const largeSize = membudget.Small * 5 / 4

func largeJob(id string) string { return sizedJob(id, largeSize) }

func sizedJob(id string, size int) string {
	return fmt.Sprintf(`{"id":%q,"queue":"large","payload":"%s"}`, id, strings.Repeat("x", size))
}

func TestLargeBodiesWaitForMemoryAndSmallOnesDoNot(t *testing.T) {
	f, m := newSmallFixture(t, time.Hour)
	f.submit(jobs.Job{ID: "running", Queue: "default"})
	j := f.lease(`{"lease_ms":3600000}`)[0]
	for id, q := range map[string]struct {
		path string
		body io.Reader
	}{
		"a": {"/jobs", strings.NewReader(largeJob("a"))},
		"b": {"/jobs", chunked(largeJob("b"))},
		"c": {"/jobs/batch", strings.NewReader(`{"jobs":[` + largeJob("c") + `]}`)},
		"d": {"/jobs/batch", chunked(`{"jobs":[` + largeJob("d") + `]}`)},
	} {
		awaitWaiter, release := pooltest.Occupy(t, m.bodies)
		done := f.begin(t.Context(), "POST", q.path, q.body)
		awaitWaiter()
		f.finish(204, j, "renew", `,"lease_ms":3600000`)
		require.Equal(t, 200, (<-f.begin(t.Context(), "POST", "/jobs/batch", chunked(`{"jobs":[{"queue":"small"}]}`))).Code)
		f.want(404, "GET", "/jobs/"+id, "")
		release()
		require.Less(t, (<-done).Code, 300)
		require.Len(t, f.await(id, jobs.Waiting).Payload, largeSize+2)
	}
	require.Equal(t, 413, (<-f.begin(t.Context(), "POST", "/jobs", chunked(strings.Repeat(" ", maxBody+1)))).Code)
}

func TestStalledUploadIsAbortedOnlyWhenMemoryIsNeeded(t *testing.T) {
	f, m := newSmallFixture(t, 10*time.Millisecond)
	s := httptest.NewServer(f.h)
	defer s.Close()
	body := fmt.Sprintf(`{"jobs":[{"id":"slow"}]}%s`, strings.Repeat(" ", smallTotal))[:smallTotal]
	stall := func(sent int) net.Conn {
		c, err := net.Dial("tcp", s.Listener.Addr().String())
		require.NoError(t, err)
		fmt.Fprintf(c, "POST /jobs/batch HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", smallTotal, body[:sent])
		require.Eventually(t, func() bool { return m.bodies.Held() > sent }, time.Minute, time.Millisecond)
		return c
	}
	status := func(c net.Conn) int {
		defer c.Close()
		response, err := http.ReadResponse(bufio.NewReader(c), nil)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		return response.StatusCode
	}

	slow := stall(10)
	f.want(201, "POST", "/jobs", sizedJob("beside", 600<<10))
	fmt.Fprint(slow, body[10:])
	require.Equal(t, 200, status(slow))
	f.await("slow", jobs.Waiting)

	stalled, rest := stall(smallTotal*3/4), m.bodies.NewShare()
	rest.Set(smallTotal)
	f.want(201, "POST", "/jobs", sizedJob("instead", 600<<10))
	require.Equal(t, 408, status(stalled))
	rest.Release()

	require.NoError(t, stall(smallTotal*3/4).Close()) // the fixture's cleanup checks that this upload's memory is released
}

func TestLargeRepliesWaitForMemoryAndSmallOnesDoNot(t *testing.T) {
	f, m := newSmallFixture(t, time.Hour)
	f.submit(jobs.Job{ID: "small", Queue: "default"})
	f.want(201, "POST", "/jobs", largeJob("large"))
	var many []string
	for i := range 300 {
		many = append(many, fmt.Sprintf(`{"queue":"q%d"}`, i))
	}
	for _, q := range [][4]string{
		{"POST", "/jobs/batch", `{"jobs":[` + strings.Join(many, ",") + `]}`, `"created":300`},
		{"GET", "/jobs/large", "", "xxx"}, {"GET", "/jobs/large/wait?wait_ms=0", "", "xxx"},
		{"GET", "/jobs?count=1000", "", "q299"}, {"GET", "/stats", "", "q299"},
	} {
		awaitWaiter, release := pooltest.Occupy(t, m.replies)
		done := f.begin(t.Context(), q[0], q[1], strings.NewReader(q[2]))
		awaitWaiter()
		f.want(200, "GET", "/jobs/small", "")
		f.finish(204, f.lease(`{}`)[0], "release", "")
		require.Empty(t, done)
		release()
		body := (<-done).Body.Bytes()
		require.True(t, json.Valid(body) && bytes.Contains(body, []byte(q[3])), "%s: %.200s", q[1], body)
	}
}

func TestNothingIsLeasedWhileARequestWaitsForMemory(t *testing.T) {
	f, m := newSmallFixture(t, time.Hour)
	f.want(201, "POST", "/jobs", largeJob("a"))
	awaitWaiter, release := pooltest.Occupy(t, m.leases)
	ctx, leave := context.WithCancel(t.Context())
	done := f.begin(ctx, "POST", "/leases", strings.NewReader(`{"queue":"large"}`))
	awaitWaiter()
	leave()
	<-done
	require.Zero(t, f.await("a", jobs.Waiting).Runs)
	release()
	require.Equal(t, 1.0, f.lease(`{"queue":"large"}`)[0]["runs"])
}

func TestLeasesOfSmallJobsDoNotWaitForMemory(t *testing.T) {
	f, m := newSmallFixture(t, time.Hour)
	_, release := pooltest.Occupy(t, m.leases)
	defer release()
	for range 3 {
		require.Empty(t, f.lease(`{"queue":"q","count":1000}`))
		f.submit(jobs.Job{Queue: "q"})
		require.Len(t, f.lease(`{"queue":"q","count":1000}`), 1)
	}
}

func TestLongPollOfALargeJobDelaysOnlyItself(t *testing.T) {
	f, m := newSmallFixture(t, time.Hour)
	awaitWaiter, release := pooltest.Occupy(t, m.leases)
	bodies := make(chan string, 1)
	f.poll(t.Context(), bodies, `"queue":"large"`)
	f.want(201, "POST", "/jobs", largeJob("a"))
	awaitWaiter()
	f.submit(jobs.Job{Queue: "default"})
	require.Len(t, f.lease(`{}`), 1)
	require.Zero(t, f.await("a", jobs.Waiting).Runs)
	release()
	require.Contains(t, <-bodies, `"runs":1,`)
}

func TestLeaseStopsWaitingForMemoryThatItNoLongerNeeds(t *testing.T) {
	f, m := newSmallFixture(t, time.Hour)
	awaitWaiter, _ := pooltest.Occupy(t, m.leases)
	f.want(201, "POST", "/jobs", largeJob("a"))
	done := f.begin(t.Context(), "POST", "/leases", strings.NewReader(`{"queue":"large"}`))
	awaitWaiter()
	f.submit(jobs.Job{ID: "urgent", Queue: "large", Priority: 1})
	require.Contains(t, (<-done).Body.String(), `"id":"urgent"`)
}

func TestSmallerUploadPassesLargeOnesThatWait(t *testing.T) {
	f, m := newSmallFixture(t, time.Hour)
	slow := m.bodies.NewShare()
	slow.Set(smallTotal)
	large := f.begin(t.Context(), "POST", "/jobs/batch", strings.NewReader(`{"jobs":[{}]}`+strings.Repeat(" ", smallTotal)))
	require.Eventually(t, func() bool { return m.bodies.Waiting() == 1 }, time.Minute, time.Millisecond)
	f.want(201, "POST", "/jobs", sizedJob("smaller", 600<<10))
	require.Empty(t, large)
	slow.Release()
	require.Equal(t, 200, (<-large).Code)
}

func TestManyLongPollsOnOneQueueAllComplete(t *testing.T) {
	f := newFixture(t)
	const polls = 12
	bodies := make(chan string, polls)
	for range polls {
		f.poll(t.Context(), bodies, `"queue":"q"`)
	}
	require.Empty(t, f.lease(`{"queue":"q","wait_ms":100}`))
	for range polls {
		f.submit(jobs.Job{Queue: "q"})
	}
	for range polls {
		require.Contains(t, <-bodies, `"runs":1,`)
	}
}

func TestStreamedEncodingMatchesBufferedEncoding(t *testing.T) {
	t.Parallel()
	const awkward = "é€😀<\u2028\u202e\x7f\xff\x80\x80\x80\x80\xe2\x82"
	var all []jobs.Record
	for shift := range len(awkward) {
		// Shift the value so that its first encoded piece ends at each byte of the string awkward
		// in turn. The value for shift 0 is long enough for several pieces.
		size := pieceSize + 2*len(awkward)
		if shift == 0 {
			size *= 3
		}
		value := strings.Repeat("a", shift) + strings.Repeat(awkward, size/len(awkward))
		for _, payload := range []string{value + "\x00\"", "[ 1e400,\n\"" + value + "\" ]"} {
			all = append(all, jobs.Record{Job: jobs.Job{ID: awkward, Payload: []byte(payload)}, Token: 1 << 63, Output: []byte(value)})
		}
	}
	all = append(all, jobs.Record{Errors: []wire.RunError{{Output: []byte(awkward)}}})
	fields := func(answer held) (parsed struct {
		Next uint64
		Jobs []map[string]json.RawMessage
	}) {
		var b bytes.Buffer
		require.NoError(t, answer.write(&b))
		require.Equal(t, b.Len()-1, bytes.IndexByte(b.Bytes(), '\n'))
		require.NoError(t, json.Unmarshal(b.Bytes(), &parsed))
		return parsed
	}
	var leases leasedJobs
	for i := range all {
		leases.Jobs = append(leases.Jobs, fromLeased(&all[i]))
	}
	require.Equal(t, fields(encoded(nil, leases)), fields(streamed(nil, func(w *jobWriter) { w.leases(all) })))
	require.Equal(t, fields(encoded(nil, jobPage{7, []record{fromRecord(&all[0]), fromRecord(&all[1])}})),
		fields(streamed(nil, func(w *jobWriter) { w.page(jobs.Page{Next: 7, Jobs: all[:2]}) })))
}

func TestBatchResultsDoNotEchoLongInput(t *testing.T) {
	f, long := newFixture(t), strings.Repeat("<", 32*itemSize)
	body := fmt.Sprintf(`{"jobs":[{"id":%[1]q},{"queue":%[1]q},{%[1]q:1},{"due":%[1]q},{"id":%[2]q}]}`, long, strings.Repeat("x", wire.MaxID+1))
	answer := (<-f.begin(t.Context(), "POST", "/jobs/batch", strings.NewReader(body))).Body.String()
	require.Less(t, len(answer), 5*itemSize)
	require.Contains(t, answer, `"failed":5`)
	require.Contains(t, answer, `"id":"xxx`)
}

// HTTP/2 streams share their connection's flow-control window. A request body that waited for
// memory would fill the window and block the other streams.
func TestABodyOverHTTP2DoesNotBlockItsConnection(t *testing.T) {
	f, m := newSmallFixture(t, time.Hour)
	s := httptest.NewUnstartedServer(f.h)
	s.EnableHTTP2 = true
	s.StartTLS()
	defer s.Close()
	_, release := pooltest.Occupy(t, m.bodies)
	defer release()
	s.Client().Timeout = time.Minute
	response, err := s.Client().Post(s.URL+"/jobs", "application/json", strings.NewReader(sizedJob("a", 600<<10)))
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	require.Equal(t, [2]int{2, 201}, [2]int{response.ProtoMajor, response.StatusCode})
}

// Bodies of unknown length must not fill the pool so that none can finish.
func TestChunkedUploadsFinishBesideASlowOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		pool := membudget.New(12<<20, time.Hour)
		slow := pool.NewShare()
		slow.Set(maxBatchBody)
		defer slow.Release()
		var finished atomic.Int64
		for range 12 {
			r, w := io.Pipe()
			go func() {
				defer w.Close()
				for range 3 {
					_, _ = w.Write(make([]byte, 900<<10))
					time.Sleep(time.Second)
				}
			}()
			go func() {
				share := pool.NewShare()
				defer share.Release()
				if _, err := readBody(httptest.NewRecorder(), httptest.NewRequest("POST", "/", r), maxBatchBody, share); err == nil {
					finished.Add(1)
				}
			}()
		}
		time.Sleep(time.Minute)
		require.EqualValues(t, 12, finished.Load())
	})
}
