package main

import (
	"context"
	"errors"
	"fmt"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/fdengine/fullduplex/redis"
)

// The contenders that enqueue jobs. The names with WAIT have one replica confirm each job.
const (
	producer     = "producer"
	producerWait = "producer, WAIT"
	plainPush    = "fullduplex plain"
	rueidisPush  = "rueidis tuned"
	goRedisPush  = "go-redis"
	goRedisWait  = "go-redis, WAIT"
)

const jobsKey = "jobs"

// destination is where jobs are enqueued.
type destination struct {
	addr   string
	master string // makes addr a Sentinel
	stream bool
}

// enqueuer adds jobs to a destination.
type enqueuer struct {
	add   func(ctx context.Context, job string) error
	close func() error
}

var enqueuers = map[string]func(destination) (enqueuer, error){
	producer:     func(d destination) (enqueuer, error) { return openProducer(d, 0) },
	producerWait: func(d destination) (enqueuer, error) { return openProducer(d, 1) },
	plainPush:    openPlainPush,
	rueidisPush:  openRueidisPush,
	goRedisPush:  func(d destination) (enqueuer, error) { return openGoRedisPush(d, false), nil },
	goRedisWait:  func(d destination) (enqueuer, error) { return openGoRedisPush(d, true), nil },
}

// enqueuing returns the contenders of some enqueuers. After each slice they compare the number of
// jobs on the server with their calls, and delete the jobs.
func enqueuing(names ...string) (contenders []contender) {
	for _, name := range names {
		contenders = append(contenders, contender{name: name, open: func(addr string, l load) (client, error) {
			e, err := enqueuers[name](destination{addr: addr, stream: l.stream})
			job := l.value()
			add := func() error { return e.add(context.Background(), job) }
			return client{
				caller: func(int) func() error { return add },
				verify: func(calls int64) error { return countAndDelete(addr, l.stream, calls) },
				close:  e.close,
			}, err
		}})
	}
	return contenders
}

func countAndDelete(addr string, stream bool, want int64) error {
	length := "LLEN"
	if stream {
		length = "XLEN"
	}
	n, _, err := askNodes([]string{addr}, length, jobsKey)
	if err == nil && n != want {
		err = fmt.Errorf("the server has %v of %d jobs", n, want)
	}
	_, _, deleteErr := askNodes([]string{addr}, "DEL", jobsKey)
	return errors.Join(err, deleteErr)
}

func (d destination) client() (*redis.Client, func() error, error) {
	o := redis.Options{Addr: d.addr}
	if d.master != "" {
		o = redis.Options{Addrs: []string{d.addr}, MasterName: d.master}
	}
	c, err := redis.New(o)
	return c, func() error { defer func() { <-c.Done() }(); return c.Close() }, err
}

func openProducer(d destination, replicas int) (enqueuer, error) {
	c, stop, err := d.client()
	if err != nil {
		return enqueuer{}, err
	}
	o := redis.ProducerOptions{Key: jobsKey, Replicas: replicas}
	if d.stream {
		p, err := redis.NewStreamProducer(c, o)
		return enqueuer{func(ctx context.Context, job string) error {
			_, err := p.Add(ctx, "payload", job)
			return err
		}, stop}, err
	}
	p, err := redis.NewListProducer(c, o)
	return enqueuer{func(ctx context.Context, job string) error { return p.Push(ctx, job) }, stop}, err
}

func openPlainPush(d destination) (enqueuer, error) {
	c, stop, err := d.client()
	return enqueuer{func(ctx context.Context, job string) (err error) {
		if d.stream {
			_, err = c.XAdd(ctx, redis.XAddArgs{Stream: jobsKey, Values: []string{"payload", job}})
		} else {
			_, err = c.RPush(ctx, jobsKey, job)
		}
		return err
	}, stop}, err
}

func openRueidisPush(d destination) (enqueuer, error) {
	r, err := rueidis.NewClient(rueidis.ClientOption{
		InitAddress: []string{d.addr}, Sentinel: rueidis.SentinelOption{MasterSet: d.master}, ForceSingleClient: d.master == "",
		DisableCache: true, MaxFlushDelay: delay, PipelineMultiplex: -1,
	})
	return enqueuer{func(ctx context.Context, job string) error {
		if d.stream {
			return r.Do(ctx, r.B().Xadd().Key(jobsKey).Id("*").FieldValue().FieldValue("payload", job).Build()).Error()
		}
		return r.Do(ctx, r.B().Rpush().Key(jobsKey).Element(job).Build()).Error()
	}, func() error { r.Close(); return nil }}, err
}

// openGoRedisPush is for lists only.
func openGoRedisPush(d destination, wait bool) enqueuer {
	var r *goredis.Client
	if d.master != "" {
		r = goredis.NewFailoverClient(&goredis.FailoverOptions{MasterName: d.master, SentinelAddrs: []string{d.addr}})
	} else {
		r = newGoRedis(d.addr, load{})
	}
	return enqueuer{func(ctx context.Context, job string) error {
		if !wait {
			return r.RPush(ctx, jobsKey, job).Err()
		}
		p := r.Pipeline()
		p.RPush(ctx, jobsKey, job)
		replicas := p.Do(ctx, "WAIT", 1, 1000)
		if _, err := p.Exec(ctx); err != nil || replicas.Val() != int64(0) {
			return err
		}
		return errors.New("no replica confirmed the job")
	}, r.Close}
}
