package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/fdengine/fullduplex/redis"
)

// The names of the clients that enqueue jobs. Those with WAIT in their name wait for one replica to
// confirm each job.
const (
	producer      = "producer"
	producerWait  = "producer, WAIT"
	plainPush     = "fullduplex plain"
	rueidisPush   = "rueidis tuned"
	goRedisPush   = "go-redis"
	goRedisWait   = "go-redis, WAIT"
	goRedisAuto   = "go-redis auto"
	goRedisDuplex = "go-redis duplex"
)

const jobsKey = "jobs"

// destination is where jobs are enqueued.
type destination struct {
	addr   string // for a cluster, those of all nodes, with commas
	master string // Sentinel master name; if set, addr is a Sentinel
	stream bool
	fields int // of a stream entry; 0 means 1
	queues int // number of queues; 0 means 1
}

// keys returns the key of each queue. The first is jobsKey.
func (d destination) keys() []string {
	keys := []string{jobsKey}
	for i := 1; i < d.queues; i++ {
		keys = append(keys, fmt.Sprint(jobsKey, i))
	}
	return keys
}

// enqueuer adds jobs to a destination through one client. The queue argument of add is an index
// into destination.keys.
type enqueuer struct {
	add   func(ctx context.Context, queue int, job string) error
	close func() error
}

var enqueuers = map[string]func(destination) (enqueuer, error){
	producer:     func(d destination) (enqueuer, error) { return openProducer(d, 0) },
	producerWait: func(d destination) (enqueuer, error) { return openProducer(d, 1) },
	plainPush:    openPlainPush,
	rueidisPush:  openRueidisPush,
	ourTx:        openTxPush,
	ourCmdTx:     openCmdTxPush,
	ourScript:    func(d destination) (enqueuer, error) { return openScriptPush(d, redis.NewScript(pushSource)) },
	ourWholeScript: func(d destination) (enqueuer, error) {
		return openScriptPush(d, redis.NewScript(pushSource).RefusedWhole())
	},
	scriptProducer: openScriptProducer,
	listEnqueue:    openListEnqueue,
	rueidisTx:      openRueidisTxPush,
	rueidisScript:  openRueidisScriptPush,
	goRedisTx:      openGoRedisTxPush,
	goRedisScript:  openGoRedisScriptPush,
	goRedisPush:    func(d destination) (enqueuer, error) { return openGoRedisPush(d, false), nil },
	goRedisWait:    func(d destination) (enqueuer, error) { return openGoRedisPush(d, true), nil },
	goRedisAuto:    func(d destination) (enqueuer, error) { return openAutoPipelinePush(d, false) },
	goRedisDuplex:  func(d destination) (enqueuer, error) { return openAutoPipelinePush(d, true) },
}

// enqueuing returns the named job-enqueuing clients, set up for benchmarking. After each timed
// interval, each of them checks that the server holds one job per call, and deletes the jobs.
func enqueuing(names ...string) (contenders []contender) {
	for _, name := range names {
		contenders = append(contenders, contender{name: name, open: func(addr string, l load) (client, error) {
			d := destination{addr: addr, stream: l.stream, fields: l.fields, queues: l.queues}
			e, err := enqueuers[name](d)
			jobs := l.values()
			return client{
				caller: func(i int) func() error {
					return func() error { return e.add(context.Background(), l.queue(i), jobs[l.pickValue()]) }
				},
				verify: d.countAndDelete,
				close:  e.close,
			}, err
		}})
	}
	return contenders
}

// drainScript deletes its keys and returns the sum of their lengths. ARGV[1] is the length command,
// LLEN or XLEN.
const drainScript = `local n = 0
for _, key in ipairs(KEYS) do
	n = n + redis.call(ARGV[1], key)
	redis.call('DEL', key)
end
return n`

func (d destination) countAndDelete(want int64) error {
	keys, length := d.keys(), "LLEN"
	if d.stream {
		length = "XLEN"
	}
	return expectJobs(d.addr, want, slices.Concat([]string{"EVAL", drainScript, strconv.Itoa(len(keys))}, keys, []string{length})...)
}

// expectJobs runs a command that counts jobs, and checks its result.
func expectJobs(addr string, want int64, command ...string) error {
	n, _, err := askNodes([]string{addr}, command...)
	if err == nil && n != want {
		err = fmt.Errorf("the server has %v of %d jobs", n, want)
	}
	return err
}

func (d destination) client() (*redis.Client, func() error, error) {
	o := redis.Options{Addr: d.addr}
	if addrs := strings.Split(d.addr, ","); len(addrs) > 1 {
		c, err := redis.NewCluster(redis.Options{Addrs: addrs})
		return c, closerOf(c), err
	}
	if d.master != "" {
		o = redis.Options{Addrs: []string{d.addr}, MasterName: d.master}
	}
	c, err := redis.New(o)
	return c, closerOf(c), err
}

func closerOf(c *redis.Client) func() error {
	return func() error { defer func() { <-c.Done() }(); return c.Close() }
}

func openProducer(d destination, replicas int) (enqueuer, error) {
	c, stop, err := d.client()
	if err != nil {
		return enqueuer{}, err
	}
	keys := d.keys()
	lists, streams := make([]*redis.ListProducer, len(keys)), make([]*redis.StreamProducer, len(keys))
	for i, key := range keys {
		o := redis.ProducerOptions{Key: key, Replicas: replicas}
		if d.stream {
			streams[i], err = redis.NewStreamProducer(c, o)
		} else {
			lists[i], err = redis.NewListProducer(c, o)
		}
		if err != nil {
			return enqueuer{}, errors.Join(err, stop())
		}
	}
	var further []any
	for i := 1; i < d.fields; i++ {
		further = append(further, fmt.Sprint("field", i), "value")
	}
	return enqueuer{func(ctx context.Context, queue int, job string) error {
		if further != nil {
			_, err := streams[queue].Add(ctx, append([]any{"payload", job}, further...)...)
			return err
		}
		if d.stream {
			_, err := streams[queue].Add(ctx, "payload", job)
			return err
		}
		return lists[queue].Push(ctx, job)
	}, stop}, nil
}

func openPlainPush(d destination) (enqueuer, error) {
	keys := d.keys()
	c, stop, err := d.client()
	return enqueuer{func(ctx context.Context, queue int, job string) (err error) {
		if d.stream {
			_, err = c.XAdd(ctx, redis.XAddArgs{Stream: keys[queue], Values: []string{"payload", job}})
		} else {
			_, err = c.RPush(ctx, keys[queue], job)
		}
		return err
	}, stop}, err
}

func (d destination) rueidisClient() (rueidis.Client, error) {
	return rueidis.NewClient(rueidis.ClientOption{
		InitAddress: []string{d.addr}, Sentinel: rueidis.SentinelOption{MasterSet: d.master}, ForceSingleClient: d.master == "",
		DisableCache: true, MaxFlushDelay: delay, PipelineMultiplex: -1,
	})
}

func openRueidisPush(d destination) (enqueuer, error) {
	keys := d.keys()
	r, err := d.rueidisClient()
	return enqueuer{func(ctx context.Context, queue int, job string) error {
		if d.stream {
			return r.Do(ctx, r.B().Xadd().Key(keys[queue]).Id("*").FieldValue().FieldValue("payload", job).Build()).Error()
		}
		return r.Do(ctx, r.B().Rpush().Key(keys[queue]).Element(job).Build()).Error()
	}, func() error { r.Close(); return nil }}, err
}

func (d destination) goRedisClient() *goredis.Client {
	if d.master != "" {
		return goredis.NewFailoverClient(&goredis.FailoverOptions{MasterName: d.master, SentinelAddrs: []string{d.addr}})
	}
	return newGoRedis(d.addr, load{})
}

// openAutoPipelinePush returns a go-redis enqueuer for lists with autopipelining, in full or half duplex.
func openAutoPipelinePush(d destination, duplex bool) (enqueuer, error) {
	keys := d.keys()
	r := d.goRedisClient()
	o := goredis.DefaultBlockingAutoPipelineOptions()
	o.FullDuplex = duplex
	p, err := r.AutoPipelineWithOptions(o)
	if err != nil {
		return enqueuer{}, errors.Join(err, r.Close())
	}
	return enqueuer{
		add:   func(ctx context.Context, queue int, job string) error { return p.RPush(ctx, keys[queue], job).Err() },
		close: func() error { return errors.Join(p.Close(), r.Close()) },
	}, nil
}

// openGoRedisPush returns a go-redis enqueuer. It supports lists but not streams.
func openGoRedisPush(d destination, wait bool) enqueuer {
	keys := d.keys()
	r := d.goRedisClient()
	return enqueuer{func(ctx context.Context, queue int, job string) error {
		if !wait {
			return r.RPush(ctx, keys[queue], job).Err()
		}
		p := r.Pipeline()
		p.RPush(ctx, keys[queue], job)
		replicas := p.Do(ctx, "WAIT", 1, 1000)
		if _, err := p.Exec(ctx); err != nil || replicas.Val() != int64(0) {
			return err
		}
		return errors.New("no replica confirmed the job")
	}, r.Close}
}
