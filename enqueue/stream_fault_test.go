package enqueue_test

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/proxycode"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
)

// These tests refuse single commands of a worker or an operator, or lose their replies.

const (
	overLimit   = "-ERR over the limit\r\n"
	lostByProxy = "-" + proxycode.Uncertain + " the reply was lost\r\n"
)

// interpose gives the worker a client whose requests pass through hook.
func (r *setRig) interpose(hook interpose.Hook) {
	r.worker.Client = connect(r.T, redis.Options{Addr: interpose.Start(r.T, r.server.Addr(), hook)})
}

// isScriptOn reports whether a request is a script with that first key.
func isScriptOn(req interpose.Request, key string) bool {
	return strings.HasPrefix(req.Words[0], "EVAL") && req.Words[3] == key
}

// errorsOf joins the errors that a list yields.
func errorsOf[T any](list iter.Seq2[T, error]) (all error) {
	for _, err := range list {
		all = errors.Join(all, err)
	}
	return all
}

// operatorCalls returns each call that needs only Client and Set, for the queue "a" and its job "a/0".
func operatorCalls(ctx context.Context, w redis.QueueWorker) map[string]func() error {
	q := w.Queue("a")
	return map[string]func() error{
		"Queues":            func() error { return errorsOf(w.Queues(ctx)) },
		"Statuses":          func() error { return errorsOf(w.Statuses(ctx)) },
		"Limits":            func() error { return second(w.Limits(ctx)) },
		"default SetLimits": func() error { return w.SetLimits(ctx, redis.Limits{Running: 1}) },
		"SetLimits":         func() error { return q.SetLimits(ctx, redis.Limits{Running: 1}) },
		"Pause":             func() error { return q.Pause(ctx) },
		"Resume":            func() error { return q.Resume(ctx) },
		"Status":            func() error { return second(q.Status(ctx)) },
		"Jobs":              func() error { return errorsOf(q.Jobs(ctx, redis.Waiting)) },
		"Dead":              func() error { return errorsOf(q.Dead(ctx)) },
		"Cancel":            func() error { return second(q.Cancel(ctx, "a/0")) },
		"CancelAll":         func() error { return second(q.CancelAll(ctx, redis.Waiting, "")) },
		"Reschedule":        func() error { return second(q.Reschedule(ctx, "a/0", time.Now())) },
		"RunNow":            func() error { return second(q.RunNow(ctx, redis.Retrying)) },
		"Requeue":           func() error { return second(q.Requeue(ctx, "a/0")) },
		"RequeueAll":        func() error { return second(q.RequeueAll(ctx)) },
		"DeleteDead":        func() error { return second(q.DeleteDead(ctx, "a/0")) },
		"Delete":            func() error { return q.Delete(ctx) },
		"Job": func() error {
			_, _, err := q.Job(ctx, "a/0")
			return err
		},
	}
}

func TestEachOperatorCallReportsItsFailure(t *testing.T) {
	r := newSetRig(t)
	for name, call := range operatorCalls(t.Context(), redis.QueueWorker{Client: r.client, Set: "{hooks}"}) {
		err := call()
		require.ErrorContains(t, err, "Set is", name)
		require.Equal(t, fdengine.NotSent, fdengine.FateOf(err), name)
	}

	r.server.Text("ACL", "SETUSER", "default", "resetkeys")
	for name, call := range operatorCalls(t.Context(), r.worker) {
		require.ErrorContains(t, call(), "NOPERM", name)
	}
}

// A repeated Cancel would report that the job was not there.
func TestOnlyCancelFailsAfterALostReply(t *testing.T) {
	r := newSetRig(t)
	var lose atomic.Bool
	r.interpose(func(req interpose.Request) string {
		reply := req.Run()
		if isScriptOn(req, streamOf("a")) && lose.Swap(false) {
			return ""
		}
		return reply
	})

	calls := operatorCalls(t.Context(), r.worker)
	for _, name := range []string{"Status", "CancelAll", "Delete"} {
		lose.Store(true)
		require.NoError(t, calls[name](), name)
	}
	lose.Store(true)
	require.ErrorIs(t, calls["Cancel"](), fdengine.ErrMaybeExecuted)
}

func TestACallForSeveralIDsStopsAtAnError(t *testing.T) {
	r := newSetRig(t)
	var refused atomic.Bool
	r.interpose(func(req interpose.Request) string {
		if isScriptOn(req, streamOf("a")) && !refused.Swap(true) {
			return overLimit
		}
		return req.Run()
	})
	require.ErrorContains(t, second(r.worker.Queue("a").Requeue(t.Context(), "x", "y")), "over the limit")
}

func TestAQueueThatCannotBeReadIsListed(t *testing.T) {
	r := newSetRig(t)
	r.add(1, "a")
	r.server.Text("ACL", "SETUSER", "default", "resetkeys", "~hooks:{hooks}:*")
	require.Equal(t, []string{"a"}, r.queues())
}

// logLines is the output of a logger.
type logLines struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logLines) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

func (l *logLines) has(part string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.text.String(), part)
}

// logWorker gives the worker a client that logs to the result.
func (r *setRig) logWorker() *logLines {
	log := new(logLines)
	o := redis.Options{Addr: r.server.Addr()}
	o.Engine.Logger = pool.NewLogger(slog.New(slog.NewTextHandler(log, nil)))
	r.worker.Client = connect(r.T, o)
	return log
}

func TestAWorkerLogsABrokenQueueAndALostJob(t *testing.T) {
	r := newSetRig(t)
	log := r.logWorker()
	r.server.Text("SET", streamOf("broken"), "x")
	r.server.Int("ZADD", setNames, "0", "broken")
	r.run(succeed)
	r.await(func() bool { return log.has("queue=broken") })

	r.server.Int("ZADD", streamOf("a")+":later:workers", "0", "1-0 1") // a retry whose entry is gone
	r.add(1, "a")
	r.await(func() bool { return log.has("a job is lost") })
}

func TestAJobThatCannotBeStoredAsDeadDoesNotRunAgain(t *testing.T) {
	r := newSetRig(t)
	log := r.logWorker()
	r.add(1, "a")
	r.server.Text("SET", streamOf("a")+":dead", "x")
	r.worker.TTR = time.Second
	r.run(reject)
	r.await(func() bool { return log.has("the outcome of a job was not stored") })

	r.server.Int("DEL", streamOf("a")+":dead")
	r.awaitEmpty("a")
	require.Len(t, r.dead("a"), 1)
	require.Len(t, r.deliveries()["a/0"], 1)
}

func TestAQueueStaysWholeIfDeleteFails(t *testing.T) {
	for _, refused := range []string{"SCAN", "UNLINK", "the script"} {
		t.Run(refused, func(t *testing.T) {
			r := newSetRig(t)
			r.produce(enqueue.StreamOptions{Remember: time.Hour})
			r.add(map[string]int{"UNLINK": 500}[refused]+1, "a") // more ids than one trip holds
			require.NoError(t, second(r.producer.Shutdown(t.Context())))
			var done atomic.Bool
			r.interpose(func(req interpose.Request) string {
				matches := req.Words[0] == refused || isScriptOn(req, streamOf("a"))
				if matches && !done.Swap(true) {
					return overLimit
				}
				return req.Run()
			})

			require.ErrorContains(t, r.worker.Queue("a").Delete(t.Context()), "over the limit")
			require.Equal(t, []string{"a"}, r.queues())
			require.NoError(t, r.worker.Queue("a").Delete(t.Context()))
			require.Empty(t, r.keysOf("a"))
		})
	}
}

func TestAWorkerWaitsOutTheLimitsOfAService(t *testing.T) {
	r := newSetRig(t)
	var refusals atomic.Int32
	r.interpose(func(req interpose.Request) string {
		if isScriptOn(req, setNames) && refusals.Add(-1) >= 0 {
			return overLimit
		}
		return req.Run()
	})
	r.add(1, "a")
	r.run(succeed)
	r.awaitEmpty("a")

	refusals.Store(3)
	r.await(func() bool { return refusals.Load() < 0 })
	r.add(1, "b")
	r.awaitEmpty("b")
}

// Redis 6.2 is such a server.
func TestAWorkerRunsOnAServerThatCannotBeAskedForRights(t *testing.T) {
	r := newSetRig(t)
	r.interpose(func(req interpose.Request) string {
		if req.Words[0] == "EVAL" && strings.Contains(req.Words[1], "acl_check_cmd") {
			return "$7\r\nunknown\r\n"
		}
		return req.Run()
	})
	r.add(1, "a")
	r.run(succeed)
	r.awaitEmpty("a")
}

func TestRunReturnsAnErrorReplyAboutTheSet(t *testing.T) {
	run := func(r *setRig) error {
		ctx, cancel := context.WithTimeout(r.Context(), 30*time.Second)
		defer cancel()
		r.worker.Handle = succeed
		return r.worker.Run(ctx)
	}

	t.Run("a server without scripts", func(t *testing.T) {
		r := newSetRig(t)
		r.interpose(func(req interpose.Request) string {
			if isScriptOn(req, setNames) {
				return "-ERR unknown command\r\n"
			}
			return req.Run()
		})
		require.ErrorContains(t, run(r), "unknown command")
	})
	t.Run("unreadable default limits", func(t *testing.T) {
		r := newSetRig(t)
		r.add(1, "a")
		r.server.Int("LPUSH", "hooks:{hooks}:defaults", "x")
		r.interpose(func(req interpose.Request) string {
			if req.Words[0] == "GET" { // a worker that did not wait for it would take the job meanwhile
				time.Sleep(200 * time.Millisecond)
			}
			return req.Run()
		})
		require.ErrorContains(t, run(r), "WRONGTYPE")
		require.Equal(t, []string{"a/0"}, r.ids("a", redis.Waiting))
	})
	t.Run("a right that is revoked later", func(t *testing.T) {
		r := newSetRig(t)
		r.interpose(func(req interpose.Request) string {
			if req.Words[0] == "BLPOP" {
				return "-NOPERM no right\r\n"
			}
			return req.Run()
		})
		require.ErrorContains(t, run(r), "NOPERM")
	})
}

// A job beyond the bytes of a take is fetched by itself.
func TestAFetchThatFailsSpendsNoTry(t *testing.T) {
	const size = 40 << 10
	for name, fault := range map[string]struct {
		times int32
		fetch func(r *setRig, req interpose.Request) string
		want  map[string][]int
	}{
		"lost":    {1, func(*setRig, interpose.Request) string { return "" }, map[string][]int{"x": {1}}},
		"refused": {4, func(*setRig, interpose.Request) string { return overLimit }, map[string][]int{"x": {1}}},
		"canceled": {1, func(r *setRig, req interpose.Request) string {
			assert.True(r, r.cancel("a", "x"))
			return req.Run()
		}, map[string][]int{}},
		"another job after a failover": {1, func(_ *setRig, req interpose.Request) string {
			return strings.Replace(req.Run(), "\r\nx\r\n", "\r\ny\r\n", 1)
		}, map[string][]int{"x": {1}}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSetRig(t)
			require.NoError(t, r.enqueue(enqueue.Job{Queue: "a", ID: "x", Payload: make([]byte, size)}))
			var fetches atomic.Int32
			o := redis.Options{Addr: interpose.Start(t, r.server.Addr(), func(req interpose.Request) string {
				if req.Words[0] == "XRANGE" && fetches.Add(1) <= fault.times {
					return fault.fetch(r, req)
				}
				return req.Run()
			})}
			o.Engine.MaxReply = size * 3 / 2
			r.worker.Client = connect(t, o)
			r.worker.Tries = 1
			r.worker.TTR, r.worker.StopTimeout = time.Hour, 0
			stop := r.run(func(_ context.Context, j *redis.Job) error {
				assert.Equal(t, size, len(j.Payload()))
				return nil
			})

			r.awaitEmpty("a")
			stop()
			require.GreaterOrEqual(t, fetches.Load(), fault.times)
			require.Equal(t, fault.want, r.deliveries())
			require.Empty(t, r.dead("a"))
		})
	}
}

func TestAJobFailsIfAProxyLosesEachFetch(t *testing.T) {
	r := newSetRig(t)
	require.NoError(t, r.enqueue(enqueue.Job{Queue: "a", ID: "x", Tries: 1, Payload: make([]byte, 1<<20)}))
	r.interpose(func(req interpose.Request) string {
		if req.Words[0] == "XRANGE" {
			return lostByProxy
		}
		return req.Run()
	})
	r.run(succeed)
	r.awaitEmpty("a")

	r.worker.Client = r.client
	require.Contains(t, r.job("a", "x").Error, "client-output-buffer-limit")
}

func TestAStoppingWorkerHandsBackALostTake(t *testing.T) {
	for name, instead := range map[string]string{"on its connection": "", "in a proxy": lostByProxy} {
		t.Run(name, func(t *testing.T) {
			r := newSetRig(t)
			r.add(1, "a")
			var lost atomic.Bool
			r.interpose(func(req interpose.Request) string {
				reply := req.Run()
				if strings.Contains(reply, "a/0") && !lost.Swap(true) {
					return instead
				}
				return reply
			})
			r.worker.TTR = time.Hour
			stop := r.run(hang)
			r.await(lost.Load)
			stop()

			job := r.job("a", "a/0")
			require.Equal(t, redis.Waiting, job.State)
			require.Zero(t, job.Tries)
		})
	}
}

func TestCancelFollowsFailFast(t *testing.T) {
	t.Parallel()
	c, err := redis.New(redis.Options{Addr: testserver.FreeAddr(t), Engine: fdengine.Options{MaxOutage: time.Hour}})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	r := &setRig{T: t, client: c}
	r.produce(enqueue.StreamOptions{Producer: redis.ProducerOptions{FailFast: true}})

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	require.ErrorIs(t, second(r.producer.Cancel(ctx, "a", "x")), fdengine.ErrUnavailable)
	require.NoError(t, ctx.Err())
}

func TestAFailedScanIsRepeatedSoon(t *testing.T) {
	r := newSetRig(t)
	r.server.Text("XADD", streamOf("a"), "*", "payload", "x")
	var refused atomic.Bool
	r.interpose(func(req interpose.Request) string {
		if req.Words[0] == "SCAN" && !refused.Swap(true) {
			return overLimit
		}
		return req.Run()
	})
	r.run(succeed)
	r.awaitStarted(1)
}

// endTogether runs all jobs of the queue "a" at once. It holds back the outcome of the first until the others have ended.
func (r *setRig) endTogether(jobs int, o redis.Options, handle handler) {
	var running, ended atomic.Int64
	held, stored := make(chan struct{}), make(chan struct{})
	hold := sync.OnceFunc(func() { close(held) })
	defer close(stored)
	defer hold()
	o.Addr = interpose.Start(r.T, r.server.Addr(), func(req interpose.Request) string {
		if isScriptOn(req, streamOf("a")) && ended.Load() > 0 {
			hold()
			<-stored
		}
		return req.Run()
	})
	o.Engine.ReadTimeout = time.Hour

	r.worker.Client = connect(r.T, o)
	r.worker.Parallel, r.worker.PerQueue = jobs, jobs
	r.worker.Keep, r.worker.TTR = time.Hour, time.Hour
	r.add(jobs, "a")
	r.run(func(ctx context.Context, j *redis.Job) error {
		defer ended.Add(1)
		if running.Add(1) < int64(jobs) {
			<-held
		}
		return handle(ctx, j)
	})
	r.await(func() bool { return ended.Load() == int64(jobs) })
}

// Lua passes at most 8,000 arguments to a command, and each of these outcomes needs two.
func TestThousandsOfJobsCanEndTogether(t *testing.T) {
	const jobs = 4500
	for suffix, handle := range map[string]handler{":kept": succeed, ":retrying": retryInAnHour} {
		t.Run(suffix, func(t *testing.T) {
			r := newSetRig(t)
			r.endTogether(jobs, redis.Options{}, handle)
			r.await(func() bool { return r.server.Int("ZCARD", streamOf("a")+suffix) == jobs })
		})
	}
}

func TestOutcomesThatEndTogetherFitInMaxRequest(t *testing.T) {
	const jobs, maxRequest = 100, 64 << 10
	long := strings.Repeat("x", 1000)
	for suffix, handle := range map[string]handler{
		":kept":     func(_ context.Context, j *redis.Job) error { return j.SetResult([]byte(long)) },
		":retrying": func(context.Context, *redis.Job) error { return redis.RetryAfter(time.Hour, errors.New(long)) },
	} {
		t.Run(suffix, func(t *testing.T) {
			r := newSetRig(t)
			r.endTogether(jobs, redis.Options{Engine: fdengine.Options{MaxRequest: maxRequest}}, handle)
			r.await(func() bool { return r.server.Int("ZCARD", streamOf("a")+suffix) == jobs })
		})
	}
}
