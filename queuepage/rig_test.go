package queuepage

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const token, readToken = "a-token-for-acting", "a-token-for-reading"

// fixture is a set on a real server, with its page. Package redis is the witness.
type fixture struct {
	t        testing.TB
	server   *testserver.Redis
	set      redis.QueueWorker
	producer *enqueue.Producer
	handler  http.Handler
}

func newFixture(t testing.TB, server *testserver.Redis, set string) *fixture {
	c, err := redis.Open(t.Context(), redis.Options{Addr: server.Addr()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	f := &fixture{t: t, server: server, set: redis.QueueWorker{Client: c, Set: set}}
	f.producer, err = enqueue.NewStream(c, enqueue.StreamOptions{Set: set})
	require.NoError(t, err)
	t.Cleanup(func() { _ = f.producer.Close() })
	f.handler, err = New(Options{Sets: []redis.QueueWorker{f.set}, Token: token, ReadToken: readToken})
	require.NoError(t, err)
	return f
}

func start(t testing.TB) *fixture {
	return newFixture(t, testserver.StartRedis(t, testserver.RedisOptions{}), "hooks")
}

// add enqueues n jobs.
func (f *fixture) add(n int, job func(i int) enqueue.Job) {
	var stored sync.WaitGroup
	for i := range n {
		stored.Add(1)
		require.NoError(f.t, f.producer.EnqueueAsync(f.t.Context(), job(i), func(_ string, err error) {
			if err != nil {
				f.t.Error(err)
			}
			stored.Done()
		}))
	}
	stored.Wait()
}

func (f *fixture) enqueue(jobs ...enqueue.Job) {
	for _, j := range jobs {
		_, err := f.producer.Enqueue(f.t.Context(), j)
		require.NoError(f.t, err)
	}
}

// work runs a worker until no job waits. A job fails with its payload as the error: for good if its task is "die",
// and otherwise for an hour. One without a payload succeeds.
func (f *fixture) work() {
	w := f.set
	w.Keep = time.Hour
	w.Handle = func(_ context.Context, j *redis.Job) error {
		switch err := errors.New(string(j.Payload())); {
		case len(j.Payload()) == 0:
			return nil
		case j.Task() == "die":
			return permanent{err}
		default:
			return redis.RetryAfter(time.Hour, err)
		}
	}
	ctx, stop := context.WithCancel(f.t.Context())
	stopped := make(chan error)
	go func() { stopped <- w.Run(ctx) }()
	require.Eventually(f.t, func() bool {
		for s, err := range w.Statuses(ctx) {
			if err != nil || s.Waiting()+s.Running > 0 {
				return false
			}
		}
		return true
	}, time.Minute, 10*time.Millisecond)
	stop()
	require.NoError(f.t, <-stopped)
}

type permanent struct{ error }

func (permanent) Is(target error) bool { return target == redis.ErrDoNotRetry }

func (f *fixture) status(queue string) redis.StreamStatus {
	s, err := f.set.Queue(queue).Status(f.t.Context())
	require.NoError(f.t, err)
	return s
}

// job returns a job, whose state is "" if there is none.
func (f *fixture) job(queue, id string) redis.JobInfo {
	j, _, err := f.set.Queue(queue).Job(f.t.Context(), id)
	require.NoError(f.t, err)
	return j
}

// commands returns how many commands the server has run, including those of scripts.
func (f *fixture) commands() int {
	n, err := strconv.Atoi(regexp.MustCompile(`total_commands_processed:(\d+)`).FindStringSubmatch(f.server.Text("INFO", "stats"))[1])
	require.NoError(f.t, err)
	return n
}

// send serves a request with that token. The headers are pairs of names and values.
func send(h http.Handler, token, method, query, body string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "/any/path?"+query, strings.NewReader(body))
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

func get[T any](f *fixture, query string) (answer T) {
	f.t.Helper()
	w := send(f.handler, readToken, http.MethodGet, query, "")
	require.Equal(f.t, http.StatusOK, w.Code, w.Body.String())
	require.NoError(f.t, json.Unmarshal(w.Body.Bytes(), &answer))
	return answer
}
