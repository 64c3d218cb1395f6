package enqueue_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

var withHashes = []framework{asynq, bullmq, rq}

func requireFieldError(t *testing.T, field string, err error) {
	t.Helper()
	e, ok := errors.AsType[*enqueue.FieldError](err)
	require.True(t, ok, "want a refusal of %s, got %v", field, err)
	require.Equal(t, field, e.Field)
	require.ErrorIs(t, err, redis.ErrInvalidArgument)
	require.ErrorIs(t, err, fdengine.ErrNotSent)
	require.Equal(t, fdengine.NotSent, fdengine.FateOf(err))
}

func TestJobsAreRefusedByField(t *testing.T) {
	args := func(v ...any) enqueue.Job { return enqueue.Job{Task: "t", Args: v} }
	const all = "sidekiq celery asynq bullmq rq"
	each(t, frameworks, func(t *testing.T, r *rig) {
		p := r.producer()
		for _, c := range []struct {
			field, among string
			job          enqueue.Job
		}{
			{"Task", all, enqueue.Job{}},
			{"Task", all, enqueue.Job{Task: "\xff"}},
			{"ID", all, enqueue.Job{Task: "t", ID: " "}},
			{"ID", "rq bullmq", enqueue.Job{Task: "t", ID: "a:lock"}},
			{"ID", "rq", enqueue.Job{Task: "t", ID: "é"}},
			{"ID", "bullmq", enqueue.Job{Task: "t", ID: "12"}},
			{"ID", "bullmq", enqueue.Job{Task: "t", ID: "wait"}},
			{"ID", "bullmq", enqueue.Job{Task: "t", ID: "meta"}},
			{"Args", "asynq bullmq", args(1)},
			{"Args", all, args(math.NaN())},
			{"Args", all, args(json.RawMessage(`1],"class":"Other","a":[`))},
			{"Args", "sidekiq", args(json.RawMessage(`"\ud800"`))},
			{"Kwargs", "sidekiq asynq bullmq", enqueue.Job{Task: "t", Kwargs: map[string]any{"a": 1}}},
			{"Kwargs", all, enqueue.Job{Task: "t", Kwargs: map[string]any{"a": []byte("b")}}},
			{"Payload", "sidekiq celery rq", enqueue.Job{Task: "t", Payload: []byte("1")}},
			{"Payload", "bullmq", enqueue.Job{Task: "t", Payload: []byte("text")}},
			{"Tries", "celery", enqueue.Job{Task: "t", Tries: 1}},
			{"Tries", all, enqueue.Job{Task: "t", Tries: -1}},
			{"Timeout", "sidekiq bullmq", enqueue.Job{Task: "t", Timeout: time.Second}},
			{"Timeout", all, enqueue.Job{Task: "t", Timeout: math.MaxInt64}},
			{"Due", all, enqueue.Job{Task: "t", Due: time.Unix(1e12, 0)}},
		} {
			if strings.Contains(c.among, r.name) {
				requireFieldError(t, c.field, second(p.Enqueue(bg, c.job)))
				requireFieldError(t, c.field, p.EnqueueAsync(bg, c.job, func(string, error) { t.Error("called back") }))
			}
		}
		require.Empty(t, r.texts("KEYS", "*"))
	})
}

func TestOptionsAreRefusedByField(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		names := map[string][]string{
			"celery": {"unacked", "_kombu.binding.mail", "celery-task-meta-1"}, "asynq": {"a}:t:b"}, "bullmq": {"", "mail:1"}, "rq": {"mail:intermediate"},
		}
		for _, queue := range append(names[r.name], " ", "\xff", "mail\x06\x163") {
			requireFieldError(t, "Queue", second(r.open(r.client, queue, redis.ProducerOptions{})))
		}
		requireFieldError(t, "Producer.Key", second(r.open(r.client, "mail", redis.ProducerOptions{Key: "k"})))
		requireFieldError(t, "Producer.Left", second(r.open(r.client, "mail", redis.ProducerOptions{Left: true})))
		require.ErrorContains(t, second(r.open(r.client, "mail", redis.ProducerOptions{Replicas: -1})), "Replicas")
		require.ErrorContains(t, second(r.open(nil, "mail", redis.ProducerOptions{})), "nil")
	})
}

func TestOnlySomeFrameworksTakeACluster(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true})
	c := connect(t, redis.Options{Addr: s.Addr()})
	for _, f := range frameworks {
		r := &rig{framework: f, t: t, witness: s.Witness(), client: c}
		if f.name != "asynq" && f.name != "bullmq" {
			require.ErrorContains(t, second(f.open(c, "mail", redis.ProducerOptions{})), "does not work on Redis Cluster")
			continue
		}
		r.do("FLUSHALL")
		p := r.producer()
		want := []string{r.add(p, enqueue.Job{Task: "t"}), r.add(p, enqueue.Job{Task: "t", ID: "{b}", Due: due})}
		require.Equal(t, want, r.ids())
		require.Equal(t, f.name == "asynq", s.Int("SISMEMBER", "asynq:queues", "mail") == 1)
		require.NoError(t, second(p.Shutdown(t.Context()))) // or it would register its queue again after the next FLUSHALL
	}
	requireFieldError(t, "Prefix", second(enqueue.NewBullMQ(c, enqueue.BullMQOptions{Queue: "mail"})))
	require.NoError(t, second(enqueue.NewCelery(c, enqueue.CeleryOptions{KeyPrefix: "{celery}"})))
}

// replyLoser closes a connection in place of every fourth read. Its server has then run the requests.
type replyLoser struct {
	net.Conn
	reads *atomic.Int64
}

func (c replyLoser) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if strings.Contains(string(b[:n]), "ran ") && c.reads.Add(1)%4 == 1 {
		return 0, errors.Join(net.ErrClosed, c.Close())
	}
	return n, err
}

func TestJobsAreStoredOnceAndInOrderDespiteLostReplies(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		var reads atomic.Int64
		c := connect(t, redis.Options{Addr: r.server.Addr(), DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return replyLoser{conn, &reads}, err
		}})
		p := r.own(r.open(c, "mail", redis.ProducerOptions{Lanes: 1}))
		jobs := tally.Count(1100, 6000) // more than a batch
		var immediate, later []string   // callbacks do not overlap, so they need no lock
		calls := 0
		for i := range jobs {
			job, ids := enqueue.Job{Task: "t"}, &immediate
			if i%3 == 0 && r.sorted != "" {
				job.Due, ids = due.Add(time.Duration(i)*time.Second), &later
			}
			if i%2 == 0 {
				job.ID = fmt.Sprint("job-", i)
			}
			require.NoError(t, p.EnqueueAsync(bg, job, func(id string, err error) {
				assert.NoError(t, err)
				*ids, calls = append(*ids, id), calls+1
			}))
		}
		require.NoError(t, second(p.Shutdown(bg)))
		<-p.Done()
		require.Equal(t, jobs, calls)
		stored := r.ids()
		require.Equal(t, append(immediate, later...), stored)
		require.Len(t, slices.Compact(slices.Sorted(slices.Values(stored))), jobs)
		require.EqualValues(t, jobs, p.Stats().Added)
		require.Positive(t, p.Stats().Deduplicated)
		require.ErrorIs(t, second(p.Enqueue(bg, enqueue.Job{Task: "t"})), fdengine.ErrClosed)
	})
}

func TestAJobMayBeOverwrittenAfterTheCall(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		p := r.producer()
		buffer := []byte("first")
		got := make(chan string, 1)
		text := unsafe.String(&buffer[0], len(buffer))
		require.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: text, ID: text}, func(id string, _ error) { got <- id }))
		copy(buffer, "other")
		require.Equal(t, "first", <-got)
		require.Equal(t, []string{"first"}, r.ids())
	})
}

func TestAnExistingIDAddsNothing(t *testing.T) {
	each(t, withHashes, func(t *testing.T, r *rig) {
		p := r.producer()
		r.add(p, enqueue.Job{Task: "first", ID: "a"})
		before := r.hash(r.hashPrefix + "a")
		for _, at := range []time.Time{{}, due} {
			id, err := p.Enqueue(bg, enqueue.Job{Task: "second", ID: "a", Due: at})
			require.ErrorIs(t, err, enqueue.ErrExists)
			require.Equal(t, fdengine.Answered, fdengine.FateOf(err))
			require.Equal(t, "a", id)
		}
		require.Equal(t, before, r.hash(r.hashPrefix+"a"))
		require.Equal(t, []string{"a"}, r.ids())
	})
}

// requireWholeOrNothing adds a job, and reports whether that succeeded. repair ends the fault.
func (r *rig) requireWholeOrNothing(at time.Time, fault string, repair func()) (stored bool) {
	p := r.producer()
	_, err := p.Enqueue(bg, enqueue.Job{Task: "t", ID: "a", Due: at})
	require.NoError(r.t, second(p.Shutdown(bg)))
	repair()
	if err != nil {
		require.ErrorAs(r.t, err, new(*redis.ServerError), fault)
		require.NotEqual(r.t, fdengine.MaybeExecuted, fdengine.FateOf(err), fault)
		require.Empty(r.t, r.ids(), fault)
		r.add(r.producer(), enqueue.Job{Task: "t", ID: "a", Due: at}) // fails if a part was left
	}
	require.Equal(r.t, []string{"a"}, r.ids(), fault)
	if r.hashPrefix != "" {
		require.NotEmpty(r.t, r.hash(r.hashPrefix+"a"), fault)
	}
	if r.name == "bullmq" {
		require.EqualValues(r.t, 2, r.do("XLEN", r.hashPrefix+"events"), fault)
	}
	r.do("FLUSHALL")
	return err == nil
}

func TestAJobIsStoredWholeOrNotAtAll(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		grant := []string{"ACL", "SETUSER", "app", "-@all"}
		for right := range strings.FieldsSeq("eval get set pexpire " + r.rights) {
			grant = append(grant, "+"+right)
		}
		r.do(grant...)
		needed := map[string]bool{}
		for _, at := range []time.Time{{}, due} {
			require.True(t, r.requireWholeOrNothing(at, "the manual's rights", func() {}))
			for right := range strings.FieldsSeq(r.rights) {
				r.do("ACL", "SETUSER", "app", "-"+right)
				if r.name == "bullmq" {
					r.do("HSET", r.hashPrefix+"meta", "concurrency", "5")
				}
				if !r.requireWholeOrNothing(at, "without "+right, func() { r.do(grant...) }) {
					needed[right] = true
				}
			}
			r.add(r.producer(), enqueue.Job{Task: "t", ID: "a", Due: at})
			keys := r.keys()
			r.do("FLUSHALL")
			for _, key := range keys {
				r.do("SET", key, "text")
				require.False(t, r.requireWholeOrNothing(at, key+" is a string", func() { r.do("DEL", key) }))
			}
		}
		require.Len(t, needed, len(strings.Fields(r.rights)), "only these rights are needed: %v", needed)
	})
}

func TestAQueueIsRegisteredAgainButNotForEachJob(t *testing.T) {
	sets := map[string]string{"sidekiq": "queues", "asynq": "asynq:queues", "rq": "rq:queues"}
	each(t, []framework{sidekiq, asynq, rq}, func(t *testing.T, r *rig) {
		p, set := r.producer(), sets[r.name]
		r.add(p, enqueue.Job{Task: "t"})
		want := r.texts("SMEMBERS", set)
		require.Len(t, want, 1)

		r.do("DEL", set)
		r.add(p, enqueue.Job{Task: "t"})
		require.Eventually(t, func() bool { return r.server.Int("SCARD", set) == 1 }, time.Minute, 10*time.Millisecond)

		r.do("DEL", set)
		r.do("CONFIG", "RESETSTAT")
		for range tally.Count(1000, 5000) {
			require.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t"}, func(string, error) {}))
		}
		require.NoError(t, second(p.Shutdown(bg)))
		require.Equal(t, want, r.texts("SMEMBERS", set))
		var calls uint64
		_, stats, _ := strings.Cut(r.server.Text("INFO", "commandstats"), "cmdstat_sadd:")
		require.NoError(t, second(fmt.Sscanf(stats, "calls=%d", &calls)))
		require.LessOrEqual(t, calls, p.Stats().Batches+1)
	})
}

// The first registration times out. Client.Shutdown then drains the job, whether or not its caller waits.
func TestAQueueIsRegisteredOnceAJobIsStored(t *testing.T) {
	sets := map[string]string{"sidekiq": "queues", "asynq": "asynq:queues"}
	each(t, []framework{sidekiq, asynq}, func(t *testing.T, r *rig) {
		for _, async := range []bool{false, true} {
			r.do("FLUSHALL")
			up, result := make(chan struct{}), make(chan error, 1)
			c, err := redis.New(redis.Options{Addr: r.server.Addr(), DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
				<-up
				return new(net.Dialer).DialContext(ctx, network, addr)
			}})
			require.NoError(t, err)
			p, job := r.own(r.open(c, "mail", redis.ProducerOptions{})), enqueue.Job{Task: "t"}
			if async {
				job.Due = due
				require.NoError(t, p.EnqueueAsync(bg, job, func(_ string, err error) { result <- err }))
			} else {
				go func() { result <- second(p.Enqueue(bg, job)) }()
			}
			require.Eventually(t, func() bool { return p.Stats().QueueJobs == 1 }, time.Minute, time.Millisecond)
			close(up)
			require.NoError(t, second(c.Shutdown(bg)))
			<-c.Done()
			require.NoError(t, <-result)
			require.Equal(t, []string{"mail"}, r.texts("SMEMBERS", sets[r.name]))
		}
	})
}

// On a cluster the set of queues may be on another node, so its stall must not hold up each job.
func TestAStalledRegistrationDelaysOnlyTheFirstJob(t *testing.T) {
	r := newRig(t, asynq)
	marked := context.WithValue(bg, t, "a call's own registration, not a renewal")
	ctx, cancel := context.WithCancel(marked)
	registrations := 0
	c := r.client.WithInterceptors(redis.Interceptor{Before: func(ctx context.Context, call *redis.Call) (context.Context, error) {
		if call.Name == "SADD" && ctx.Value(t) != nil {
			registrations++
			cancel() // as if the caller's deadline passed while it waited
		}
		return ctx, nil
	}})
	p := r.own(r.open(c, "mail", redis.ProducerOptions{}))
	require.ErrorIs(t, second(p.Enqueue(ctx, enqueue.Job{Task: "t"})), fdengine.ErrNotSent)
	require.NoError(t, second(p.Enqueue(marked, enqueue.Job{Task: "t"})))
	require.Equal(t, 1, registrations)
}

func TestShutdownInACallbackDoesNotWait(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		for _, at := range []time.Time{{}, due} {
			p := r.producer()
			queued := make(chan struct{})
			result := make(chan error, 1)
			require.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t", Due: at}, func(string, error) {
				<-queued
				result <- second(p.Shutdown(bg))
			}))
			for _, at := range []time.Time{{}, due} {
				require.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t", Due: at}, func(_ string, err error) { assert.NoError(t, err) }))
			}
			close(queued)
			require.ErrorIs(t, <-result, fdengine.ErrReentrant)
			<-p.Done()
			require.EqualValues(t, 3, p.Stats().Added)
		}
	})
}

func TestShutdownBesideACallbackWaitsForIt(t *testing.T) {
	p := newRig(t, celery).producer()
	ctx, giveUp := context.WithCancel(bg)
	release := make(chan struct{})
	defer close(release)
	require.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t"}, func(string, error) {
		giveUp()
		<-release
	}))

	<-ctx.Done()
	require.ErrorIs(t, second(p.Shutdown(ctx)), context.Canceled)
}
