package enqueue_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// of returns a view of r for the queue with another name.
func (r *rig) of(queue string) *rig {
	view := *r
	for _, key := range []*string{&view.list, &view.sorted, &view.hashPrefix} {
		*key = strings.Replace(*key, "mail", queue, 1)
	}
	return &view
}

// dump returns the type of each key, and the members of the sets.
func (r *rig) dump() map[string][]string {
	all := map[string][]string{}
	for _, key := range r.keys() {
		kind := r.server.Text("TYPE", key)
		all[key] = []string{kind}
		if kind == "set" {
			all[key] = slices.Sorted(slices.Values(r.texts("SMEMBERS", key)))
		}
	}
	return all
}

func TestANamedQueueGetsWhatItsOwnProducerStores(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		store := func(producerOf func(queue string) (p *enqueue.Producer, name string)) map[string][]string {
			r.do("FLUSHALL")
			for _, queue := range []string{"sms", "push"} {
				p, name := producerOf(queue)
				r.add(p, enqueue.Job{Task: "t", ID: queue + "-now", Queue: name})
				r.add(p, enqueue.Job{Task: "t", ID: queue + "-later", Queue: name, Due: due})
				require.Subset(t, r.of(queue).ids(), []string{queue + "-now", queue + "-later"})
			}
			return r.dump()
		}

		want := store(func(queue string) (*enqueue.Producer, string) {
			return r.own(r.open(r.client, queue, redis.ProducerOptions{})), ""
		})
		shared := r.producer()
		require.Equal(t, want, store(func(queue string) (*enqueue.Producer, string) { return shared, queue }))
		if r.hashPrefix == "" {
			require.Contains(t, r.of("sms").waiting()[0], `:"sms"`, "the job names its queue")
		}
	})
}

func TestQueuesShareBatches(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		const queues, perQueue = 100, 3
		p := r.own(r.open(r.client, "mail", redis.ProducerOptions{Lanes: 1}))
		r.add(p, enqueue.Job{Task: "t", Queue: "first"})
		r.do("HSET", r.of("q7").hashPrefix+"meta", "paused", "1") // for BullMQ, a setting of one queue

		r.server.Stop()
		for i := range queues * perQueue {
			job := enqueue.Job{Task: "t", ID: "id" + strconv.Itoa(i), Queue: "q" + strconv.Itoa(i%queues)}
			require.NoError(t, p.EnqueueAsync(bg, job, func(_ string, err error) { assert.NoError(t, err) }))
		}
		r.server.Cont()
		require.NoError(t, second(p.Shutdown(bg)))

		require.Less(t, p.Stats().Batches, uint64(10))
		for i := range queues {
			view := r.of("q" + strconv.Itoa(i))
			if i == 7 && r.name == "bullmq" && !r.ranked {
				view.list = view.hashPrefix + "paused"
			}
			require.Equal(t, []string{"id" + strconv.Itoa(i), "id" + strconv.Itoa(queues+i), "id" + strconv.Itoa(2*queues+i)}, view.ids())
		}
		if registry := map[string]string{"sidekiq": "queues", "asynq": "asynq:queues", "rq": "rq:queues"}[r.name]; registry != "" {
			require.Equal(t, queues+1, r.server.Int("SCARD", registry), "all names but the producer's own")
		}
	})
}

func TestABadQueueFailsOnlyItsOwnJobs(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		r.do("CONFIG", "SET", "maxmemory", "1gb")
		r.do("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
		p := r.own(r.open(r.client, "mail", redis.ProducerOptions{Lanes: 1}))
		r.add(p, enqueue.Job{Task: "t", Queue: "expiring"})
		r.do("EXPIRE", r.of("expiring").list, "3600")
		require.ErrorContains(t, second(p.Enqueue(bg, enqueue.Job{Task: "t", ID: "stated", Queue: "expiring"})), "AllowEviction")
		r.do("SET", r.of("broken").list, "a string")
		requireFieldError(t, "Queue", second(p.Enqueue(bg, enqueue.Job{Task: "t", Queue: "a\nb"})))

		errs := map[string]error{}
		r.server.Stop()
		for _, queue := range []string{"a", "broken", "b", "expiring", "c"} {
			require.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t", Queue: queue}, func(_ string, err error) { errs[queue] = err }))
		}
		r.server.Cont()
		require.NoError(t, second(p.Shutdown(bg)))

		require.ErrorContains(t, errs["broken"], "WRONGTYPE")
		require.ErrorContains(t, errs["expiring"], "AllowEviction")
		require.NoError(t, errors.Join(errs["a"], errs["b"], errs["c"]))
		for _, queue := range []string{"a", "b", "c", "expiring"} {
			require.Len(t, r.of(queue).waiting(), 1, queue)
		}
	})
}

func TestANamedQueueWithATTLFollowsAChangeOfPolicy(t *testing.T) {
	each(t, []framework{sidekiq}, func(t *testing.T, r *rig) {
		r.do("CONFIG", "SET", "maxmemory", "1gb")
		p := r.own(r.open(r.client, "mail", redis.ProducerOptions{Lanes: 1}))
		job := enqueue.Job{Task: "t", Queue: "expiring"}
		r.add(p, job)
		r.do("EXPIRE", r.of("expiring").list, "3600")

		for _, policy := range []string{"volatile-lru", "noeviction"} {
			r.do("CONFIG", "SET", "maxmemory-policy", policy)
			follows := func() bool { return (second(p.Enqueue(bg, job)) == nil) == (policy == "noeviction") }
			require.Eventually(t, follows, time.Minute, 50*time.Millisecond, policy)
			before := len(r.of("expiring").waiting())
			for range 5 {
				require.True(t, follows(), "the batches that do not ask for the policy %s", policy)
			}
			require.Len(t, r.of("expiring").waiting(), before+map[string]int{"noeviction": 5}[policy])
		}
	})
}

func TestQueuesOfOneProducerSpreadOverACluster(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t)
	c := connect(t, redis.Options{Addrs: nodes.Addrs()})
	for _, f := range []framework{asynq, bullmq} {
		p, err := f.make(c, "mail", time.Hour, redis.ProducerOptions{})
		require.NoError(t, err)

		const queues = 50
		var inCallback atomic.Bool
		var all sync.WaitGroup
		for i := range 2 * queues {
			all.Add(1)
			job := enqueue.Job{Task: "t", ID: "a", Queue: "q" + strconv.Itoa(i%queues)}
			require.NoError(t, p.EnqueueAsync(bg, job, func(string, error) {
				assert.False(t, inCallback.Swap(true), "callbacks run one at a time")
				time.Sleep(100 * time.Microsecond)
				inCallback.Store(false)
				all.Done()
			}))
		}
		all.Wait()

		for i := range queues {
			n, err := p.Backlog(bg, "q"+strconv.Itoa(i))
			require.NoError(t, err)
			require.EqualValues(t, 1, n)
		}
		require.NoError(t, second(p.Shutdown(bg)))
		<-p.Done()
		require.Equal(t, [2]uint64{queues, queues}, [2]uint64{p.Stats().Added, p.Stats().Repeats})
		require.ErrorIs(t, second(p.Enqueue(bg, enqueue.Job{Task: "t", Queue: "late"})), fdengine.ErrClosed)
	}

	registered, err := c.SCard(bg, "asynq:queues")
	require.NoError(t, err)
	require.EqualValues(t, 50, registered)
	for _, n := range nodes.Nodes {
		if n.Text("EVAL", "return redis.call('INFO', 'replication'):match('role:(%a+)')", "0") == "master" {
			lanes, err := n.Do("KEYS", "*:producer:*")
			require.NoError(t, err)
			require.Empty(t, lanes)
		}
	}
}

func TestNoJobReachesAnotherShardThanItsQueue(t *testing.T) {
	t.Parallel()
	shards := []*testserver.Redis{testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})}
	c, err := redis.New(redis.Options{Addr: testserver.StartTwemproxy(t, shards...).Addr()})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	p, err := celery.open(c, "mail", redis.ProducerOptions{})
	require.NoError(t, err)

	stored := map[bool]int{}
	for i := range 40 {
		queue := strconv.Itoa(i*7919) + "-queue"
		_, err := p.Enqueue(bg, enqueue.Job{Task: "t", Queue: queue})
		stored[err == nil]++
		if err != nil {
			requireFieldError(t, "Queue", err)
			require.Zero(t, shards[0].Int("LLEN", queue)+shards[1].Int("LLEN", queue))
			continue
		}
		asAWorker, err := c.LLen(bg, queue)
		require.NoError(t, err)
		require.EqualValues(t, 1, asAWorker)
	}
	require.Len(t, stored, 2, "some queues share the producer's shard, and some do not")
}

// The test is not parallel, because it measures the heap of the process.
func TestMemoryDoesNotGrowWithTheNamesOfQueues(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	p, err := sidekiq.open(connect(t, redis.Options{Addr: s.Addr()}), "mail", redis.ProducerOptions{})
	require.NoError(t, err)

	var names int
	heapAfter := func(more int) int {
		var all sync.WaitGroup
		for range more {
			names++
			all.Add(1)
			job := enqueue.Job{Task: "t", Queue: strings.Repeat("x", 90) + strconv.Itoa(names)}
			require.NoError(t, p.EnqueueAsync(bg, job, func(_ string, err error) { assert.NoError(t, err); all.Done() }))
		}
		all.Wait()
		return liveHeap()
	}

	before := heapAfter(5000)
	require.Less(t, heapAfter(30_000)-before, 30_000*50)
	require.NoError(t, second(p.Shutdown(bg)))
	require.Equal(t, names, s.Int("SCARD", "queues"))
}

func TestBacklogCountsTheWaitingJobsOfOneQueue(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		p := r.producer()
		for _, queue := range []string{"", "", "sms"} {
			r.add(p, enqueue.Job{Task: "t", Queue: queue})
		}
		if r.sorted != "" {
			r.add(p, enqueue.Job{Task: "t", Due: due})
		}

		for queue, want := range map[string]int64{"": 2, "mail": 2, "sms": 1, "empty": 0} {
			n, err := p.Backlog(bg, queue)
			require.NoError(t, err)
			require.Equal(t, want, n, queue)
		}
		requireFieldError(t, "Queue", second(p.Backlog(bg, " ")))
	})
}

func TestCountsHaveTheLaterJobsOfOneQueue(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		p := r.producer()
		for _, job := range []enqueue.Job{{}, {Due: due}, {Queue: "sms"}, {Queue: "sms", Due: due}, {Queue: "sms", Due: due}} {
			job.Task = "t"
			r.add(p, job)
		}
		r.do("ZADD", "asynq:{sms}:retry", "1", "a", "2", "b", "3", "c")

		got, err := p.Counts(bg, "sms")
		require.NoError(t, err)
		require.Equal(t, map[string]enqueue.Counts{
			"sidekiq": {Waiting: 1, Partial: true},
			"celery":  {Waiting: 3, Partial: true},
			"asynq":   {Waiting: 1, Scheduled: 2, Retrying: 3},
			"bullmq":  {Waiting: 1, Scheduled: 2},
			"rq":      {Waiting: 1, Scheduled: 2},
		}[r.name], got)
		requireFieldError(t, "Queue", second(p.Counts(bg, " ")))
	})
}

func TestBacklogCountsEveryPriority(t *testing.T) {
	for name, open := range map[string]func(*redis.Client, int) (*enqueue.Producer, error){
		"bullmq": func(c *redis.Client, priority int) (*enqueue.Producer, error) {
			return enqueue.NewBullMQ(c, enqueue.BullMQOptions{Queue: "mail", Priority: priority})
		},
		"celery": func(c *redis.Client, priority int) (*enqueue.Producer, error) {
			return enqueue.NewCelery(c, enqueue.CeleryOptions{Queue: "mail", Priority: priority})
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, celery)
			r.do("ACL", "SETUSER", "app", "allkeys", "+@all")
			var producers []*enqueue.Producer
			for _, priority := range []int{0, 3, 6, 9} {
				p := r.own(open(r.client, priority))
				r.add(p, enqueue.Job{Task: "t"})
				producers = append(producers, p)
			}

			for i, p := range producers {
				n, err := p.Backlog(bg, "")
				require.NoError(t, err)
				require.EqualValues(t, len(producers), n, "producer %d", i)
			}
		})
	}
}

// The test is not parallel, because it measures the heap of the process.
func TestTheSlotsOfAClusterShareOneScript(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true})
	p, err := enqueue.NewBullMQ(connect(t, redis.Options{Addr: s.Addr()}), enqueue.BullMQOptions{Queue: "{mail}"})
	require.NoError(t, err)

	const queues = 1000
	before := liveHeap()
	for i := range queues {
		require.NoError(t, second(p.Enqueue(bg, enqueue.Job{Task: "t", Queue: "{" + strconv.Itoa(i) + "}"})))
	}
	require.Less(t, (liveHeap()-before)/queues, 6<<10)
	require.NoError(t, second(p.Shutdown(bg)))
}

func TestAJobOnAClusterDoesNotCarryItsScript(t *testing.T) {
	testserver.NeedVersion(t, 7, 0)
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true})
	p, err := asynq.open(connect(t, redis.Options{Addr: s.Addr()}), "mail", redis.ProducerOptions{})
	require.NoError(t, err)
	defer p.Close()

	const queues = 300
	bytesAfterARound := func() int {
		for i := range queues {
			require.NoError(t, second(p.Enqueue(bg, enqueue.Job{Task: "t", Queue: "tenant" + strconv.Itoa(i), Payload: make([]byte, 200)})))
		}
		return s.Int("EVAL", "return redis.call('INFO', 'stats'):match('total_net_input_bytes:(%d+)') + 0", "0")
	}
	before := bytesAfterARound()
	perJob := (bytesAfterARound() - before) / queues
	t.Log("bytes for a job:", perJob)
	require.Less(t, perJob, 800)
}

func TestAProducerHoldsFourMiBByDefault(t *testing.T) {
	r := newRig(t, celery)
	p, job := r.producer(), enqueue.Job{Task: "t", Args: []any{strings.Repeat("x", 100<<10)}}
	r.add(p, job)
	r.do("CLIENT", "PAUSE", "60000", "WRITE")
	defer r.do("CLIENT", "UNPAUSE")

	for misses := 0; misses < 3; { // a pause of the process can cause a miss
		ctx, cancel := context.WithTimeout(bg, 50*time.Millisecond)
		if p.EnqueueAsync(ctx, job, func(string, error) {}) != nil && p.Stats().QueueBytes > 3<<20 {
			misses++
		}
		cancel()
		require.LessOrEqual(t, p.Stats().QueueBytes, 4<<20)
	}
}

func TestCheckAndBacklogReturnADenial(t *testing.T) {
	each(t, frameworks, func(t *testing.T, r *rig) {
		p := r.producer()
		require.NoError(t, p.Check(bg))
		require.Empty(t, r.ids())

		r.do("ACL", "SETUSER", "app", "-eval", "-llen")
		require.ErrorContains(t, p.Check(bg), "NOPERM")
		require.ErrorContains(t, second(p.Backlog(bg, "")), "NOPERM")
	})
}

func TestADeniedRegistrationFailsTheFirstJobAndCheck(t *testing.T) {
	each(t, []framework{sidekiq, asynq}, func(t *testing.T, r *rig) {
		r.do("ACL", "SETUSER", "app", "-sadd")
		p := r.producer()
		require.ErrorIs(t, second(p.Enqueue(bg, enqueue.Job{Task: "t", Queue: "sms"})), fdengine.ErrNotSent)
		require.ErrorIs(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t", Queue: "sms"}, func(string, error) {}), fdengine.ErrNotSent)
		require.ErrorContains(t, p.Check(bg), "NOPERM")
		require.Empty(t, r.of("sms").ids())
	})
}

func TestShutdownOfTheClientLeavesNoQueueUnregistered(t *testing.T) {
	each(t, []framework{sidekiq, asynq}, func(t *testing.T, r *rig) {
		p := r.producer()
		names := []string{"a", "b", "c"}
		for _, queue := range names {
			require.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t", Queue: queue}, func(_ string, err error) { assert.NoError(t, err) }))
		}
		require.NoError(t, second(r.client.Shutdown(bg)))
		require.ElementsMatch(t, names, r.texts("SMEMBERS", map[string]string{"sidekiq": "queues", "asynq": "asynq:queues"}[r.name]))
	})
}

func TestAClientThatHasNotDialedYetChecksNoShardOfAServer(t *testing.T) {
	r := newRig(t, celery)
	r.do("ACL", "SETUSER", "app", "resetkeys", "~mail*", "~sms")
	c, err := redis.New(redis.Options{Addr: r.server.Addr(), Username: "app", Password: "secret"})
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })

	p := r.own(r.open(c, "mail", redis.ProducerOptions{}))
	r.add(p, enqueue.Job{Task: "t", Queue: "sms"})
	require.NoError(t, second(p.Shutdown(bg)))
	require.Equal(t, []string{"sms"}, r.texts("KEYS", "*"))
}

func TestANamedQueueHasTheOptionsOfItsProducer(t *testing.T) {
	r := newRig(t, asynq)
	job := enqueue.Job{Task: "t", ID: "a", Queue: "sms"}
	r.add(r.own(enqueue.NewAsynq(r.client, enqueue.AsynqOptions{Retention: 100 * time.Second})), job)
	require.Equal(t, "\x0a\x01t\x1a\x01a\x22\x03sms\x28\x19\x40\x88\x0e\x60\x64", r.hash("asynq:{sms}:t:a")["msg"])

	r.add(r.own(enqueue.NewBullMQ(r.client, enqueue.BullMQOptions{Queue: "mail", Attempts: 7})), job)
	require.Contains(t, r.hash("bull:sms:a")["opts"], `"attempts":7`)
}

func TestAClusterRefusesANamedQueueWithoutAHashTag(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Cluster: true})
	p, err := enqueue.NewBullMQ(connect(t, redis.Options{Addr: s.Addr()}), enqueue.BullMQOptions{Queue: "{mail}"})
	require.NoError(t, err)
	defer p.Close()

	requireFieldError(t, "Prefix", second(p.Enqueue(bg, enqueue.Job{Task: "t", Queue: "sms"})))
	require.Zero(t, s.Int("DBSIZE"))
}

// An operator who clears a queue removes its name, at any time between two renewals.
func TestANamedQueueIsRegisteredAgainAfterLaterJobs(t *testing.T) {
	sets := map[string]string{"sidekiq": "queues", "asynq": "asynq:queues"}
	each(t, []framework{sidekiq, asynq}, func(t *testing.T, r *rig) {
		p, set := r.producer(), sets[r.name]
		results := make(chan error, 1)
		for range 3 {
			r.do("DEL", set)
			for range 5 {
				r.add(p, enqueue.Job{Task: "t", Queue: "sms"})
				require.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t", Queue: "push"}, func(_ string, err error) { results <- err }))
				require.NoError(t, <-results)
			}
			require.Eventually(t, func() bool { return r.server.Int("SCARD", set) == 2 }, time.Minute, 10*time.Millisecond)
		}
	})
}

// A second lane would let these jobs overtake the others of their queue.
func TestNamingTheOwnQueueOpensNoSecondLane(t *testing.T) {
	r := newRig(t, celery)
	p := r.own(r.open(r.client, "mail", redis.ProducerOptions{Lanes: 1}))
	r.add(p, enqueue.Job{Task: "t"})
	r.add(p, enqueue.Job{Task: "t", Queue: "mail"})
	require.Len(t, r.texts("KEYS", "*:producer:*"), 1)
}

// Only a proxy's CROSSSLOT says that the queue is in the wrong place.
func TestAFailedCheckOfAShardNamesItsCause(t *testing.T) {
	r := newRig(t, celery)
	for _, code := range []string{"CROSSSLOT", "NOPERM", "cut"} {
		addr := interpose.Start(t, r.server.Addr(), func(req interpose.Request) string {
			switch {
			case req.Words[0] == "HELLO" || req.Words[0] == "CLIENT" || req.Words[0] == "INFO":
				return "-ERR unknown command\r\n" // as a proxy does
			case req.Words[0] == "EVAL" && slices.Contains(req.Words, "sms"):
				if code == "cut" {
					return ""
				}
				return "-" + code + " no\r\n"
			}
			return req.Run()
		})
		p := r.own(r.open(connect(t, redis.Options{Addr: addr}), "mail", redis.ProducerOptions{}))

		_, err := p.Enqueue(bg, enqueue.Job{Task: "t", Queue: "sms"})
		if code == "CROSSSLOT" {
			requireFieldError(t, "Queue", err)
		} else {
			require.ErrorContains(t, err, "cannot check the shard")
			require.ErrorIs(t, err, fdengine.ErrNotSent)
		}
	}
}
