package enqueue_test

import (
	"context"
	"encoding/json"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	bg = context.Background()
	// due is not a whole number of any unit that a framework uses.
	due = time.Date(2035, 1, 2, 3, 4, 5, 678_901_234, time.UTC)
)

// framework describes the queue "mail" of one framework.
type framework struct {
	name string
	make func(c *redis.Client, queue string, remember time.Duration, o redis.ProducerOptions) (*enqueue.Producer, error)

	list, sorted string // the keys of the immediate jobs, and of the due ones if those have their own
	fifoFromHead bool   // workers take jobs from the head of the list
	ranked       bool   // list is a sorted set
	hashPrefix   string // of the jobs' keys; empty if the list holds whole jobs
	rights       string // the commands that the manual lists, beside those of a lane
}

var (
	sidekiq = framework{name: "sidekiq", list: "queue:mail", sorted: "schedule", rights: "lpush zadd sadd",
		make: func(c *redis.Client, queue string, remember time.Duration, o redis.ProducerOptions) (*enqueue.Producer, error) {
			return enqueue.NewSidekiq(c, enqueue.SidekiqOptions{Queue: queue, Remember: remember, Producer: o})
		}}
	celery = framework{name: "celery", list: "mail", rights: "lpush",
		make: func(c *redis.Client, queue string, remember time.Duration, o redis.ProducerOptions) (*enqueue.Producer, error) {
			return enqueue.NewCelery(c, enqueue.CeleryOptions{Queue: queue, VisibilityTimeout: math.MaxInt64, Remember: remember, Producer: o})
		}}
	asynq = framework{name: "asynq", list: "asynq:{mail}:pending", sorted: "asynq:{mail}:scheduled", hashPrefix: "asynq:{mail}:t:",
		rights: "hlen hset del lpush zadd sadd",
		make: func(c *redis.Client, queue string, remember time.Duration, o redis.ProducerOptions) (*enqueue.Producer, error) {
			return enqueue.NewAsynq(c, enqueue.AsynqOptions{Queue: queue, Remember: remember, Producer: o})
		}}
	bullmq = framework{name: "bullmq", list: "{bull}:mail:wait", sorted: "{bull}:mail:delayed", hashPrefix: "{bull}:mail:",
		rights: "hlen hset del lpush zadd hmget llen xadd xtrim zrange zcount",
		make: func(c *redis.Client, queue string, remember time.Duration, o redis.ProducerOptions) (*enqueue.Producer, error) {
			return enqueue.NewBullMQ(c, enqueue.BullMQOptions{Queue: queue, Prefix: "{bull}", Remember: remember, Producer: o})
		}}
	prioritized = framework{name: "bullmq", list: "{bull}:mail:prioritized", ranked: true, sorted: bullmq.sorted, hashPrefix: bullmq.hashPrefix,
		rights: "hlen hset del incr zadd hmget llen xadd xtrim zrange zcount",
		make: func(c *redis.Client, queue string, remember time.Duration, o redis.ProducerOptions) (*enqueue.Producer, error) {
			return enqueue.NewBullMQ(c, enqueue.BullMQOptions{Queue: queue, Prefix: "{bull}", Priority: 1<<21 - 1, Remember: remember, Producer: o})
		}}
	rq = framework{name: "rq", list: "rq:queue:mail", sorted: "rq:scheduled:mail", hashPrefix: "rq:job:", fifoFromHead: true,
		rights: "hlen hset del rpush zadd sadd",
		make: func(c *redis.Client, queue string, remember time.Duration, o redis.ProducerOptions) (*enqueue.Producer, error) {
			return enqueue.NewRQ(c, enqueue.RQOptions{Queue: queue, Remember: remember, Producer: o})
		}}
	frameworks = []framework{sidekiq, celery, asynq, bullmq, prioritized, rq}
)

func (f framework) open(c *redis.Client, queue string, o redis.ProducerOptions) (*enqueue.Producer, error) {
	return f.make(c, queue, 0, o)
}

// rig is a server of its own, and a client of it for the ACL user "app".
type rig struct {
	framework
	t       *testing.T
	server  *testserver.Redis
	witness *testserver.Witness
	client  *redis.Client
}

func newRig(t *testing.T, f framework) *rig {
	t.Parallel()
	r := &rig{framework: f, t: t, server: testserver.StartRedis(t, testserver.RedisOptions{})}
	r.witness = r.server.Witness()
	r.do("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all")
	r.client = connect(t, redis.Options{Addr: r.server.Addr(), Username: "app", Password: "secret"})
	return r
}

func each(t *testing.T, among []framework, test func(t *testing.T, r *rig)) {
	t.Parallel()
	for _, f := range among {
		t.Run(f.name, func(t *testing.T) { test(t, newRig(t, f)) })
	}
}

func connect(t testing.TB, o redis.Options) *redis.Client {
	c, err := redis.Open(bg, o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return c
}

// own checks the result of a constructor, and closes the producer when the test ends.
func (r *rig) own(p *enqueue.Producer, err error) *enqueue.Producer {
	r.t.Helper()
	require.NoError(r.t, err)
	r.t.Cleanup(func() { _ = p.Close(); <-p.Done() })
	return p
}

func (r *rig) producer() *enqueue.Producer {
	return r.own(r.open(r.client, "mail", redis.ProducerOptions{}))
}

func (r *rig) add(p *enqueue.Producer, job enqueue.Job) (id string) {
	r.t.Helper()
	id, err := p.Enqueue(bg, job)
	require.NoError(r.t, err)
	return id
}

func (r *rig) do(args ...string) any {
	r.t.Helper()
	reply, err := r.witness.Do(args...)
	require.NoError(r.t, err, args)
	return reply
}

func (r *rig) texts(args ...string) (all []string) {
	r.t.Helper()
	for _, v := range r.do(args...).([]any) {
		all = append(all, v.(string))
	}
	return all
}

func (r *rig) hash(key string) map[string]string {
	fields := map[string]string{}
	for pair := range slices.Chunk(r.texts("HGETALL", key), 2) {
		fields[pair[0]] = pair[1]
	}
	return fields
}

// waiting returns the elements of the list, in the order in which workers take them.
func (r *rig) waiting() []string {
	if r.ranked {
		return r.texts("ZRANGE", r.list, "0", "-1")
	}
	all := r.texts("LRANGE", r.list, "0", "-1")
	if !r.fifoFromHead {
		slices.Reverse(all)
	}
	return all
}

// ids returns the ids of the immediate jobs in the order in which workers take them, and then those of
// the due jobs.
func (r *rig) ids() []string {
	all := r.waiting()
	if r.sorted != "" {
		all = append(all, r.texts("ZRANGE", r.sorted, "0", "-1")...)
	}
	for i, element := range all {
		if r.hashPrefix == "" {
			var job struct {
				JID     string
				Headers struct{ ID string }
			}
			require.NoError(r.t, json.Unmarshal([]byte(element), &job))
			all[i] = job.JID + job.Headers.ID
		}
	}
	return all
}

// keys returns the names of all keys but the lanes.
func (r *rig) keys() []string {
	return slices.DeleteFunc(r.texts("KEYS", "*"), func(key string) bool { return strings.Contains(key, ":producer:") })
}

func second[T any](_ T, err error) error { return err }
