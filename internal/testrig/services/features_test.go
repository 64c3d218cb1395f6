package services

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/redis"
)

func useClient(t *testing.T, s *Service) error { return callWith(t, s, open(t, s.options())) }

func callWith(t *testing.T, s *Service, c *redis.Client) error {
	ctx := bounded(t)
	require.NoError(t, c.Set(ctx, "k", "1"))
	tx := c.TxPipeline()
	tx.Incr("k")
	tx.Incr("k")
	require.NoError(t, tx.Exec(ctx))
	require.Equal(t, "3", s.Ask("GET", "k"))
	s.Ask("RPUSH", "l", "v")
	popped, err := c.BLPop(ctx, time.Second, "l")
	require.Equal(t, "v", popped.Value, err)
	return err
}

func useCache(t *testing.T, s *Service) error {
	o, ctx := s.options(), bounded(t)
	o.CacheBytes = 1 << 20
	c, err := redis.Open(ctx, o)
	if err != nil {
		return err
	}
	defer closeClient(c)
	for _, want := range []string{"old", "new"} {
		s.Ask("SET", "k", want)
		for got := ""; got != want; time.Sleep(time.Millisecond) {
			if got, err = c.WithCache(time.Hour).Get(ctx, "k"); err != nil {
				return err
			}
		}
	}
	return nil
}

// produce adds jobs without waiting in between, and returns the first error. The server's reply to the
// command count must be the number of those that succeeded.
func produce(t *testing.T, s *Service, jobs int, add func(i int, done func(error)) error, count ...string) (first error) {
	outcomes, added := make(chan error, jobs), 0
	for i := range jobs {
		if err := add(i, func(err error) { outcomes <- err }); err != nil {
			outcomes <- err
		}
	}
	for range jobs {
		err := <-outcomes
		if err == nil {
			added++
		}
		first = cmp.Or(first, err)
	}
	require.EqualValues(t, added, s.Ask(count...), first)
	return first
}

// jobCount returns full under make managed, and short otherwise.
func jobCount(short, full int) int {
	if *binDir != "" {
		return full
	}
	return short
}

// wide returns the 40 arguments of job i, so that 100 jobs exceed 3,999.
func wide(i int) []any { return slices.Repeat([]any{i}, 40) }

func produceList(t *testing.T, s *Service) error { return pushWith(t, s, open(t, s.options())) }

func pushWith(t *testing.T, s *Service, c *redis.Client) error {
	p, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "q"})
	require.NoError(t, err)
	return produce(t, s, jobCount(400, 2000), func(i int, done func(error)) error {
		return p.PushAsync(t.Context(), fmt.Sprint("job ", i), done)
	}, "LLEN", "q")
}

func produceStream(t *testing.T, s *Service) error {
	p, err := redis.NewStreamProducer(open(t, s.options()), redis.ProducerOptions{Key: "q", GrowBatches: true})
	require.NoError(t, err)
	return produce(t, s, jobCount(200, 400), func(i int, done func(error)) error {
		return p.AddAsync(t.Context(), func(_ string, err error) { done(err) }, wide(i)...)
	}, "XLEN", "q")
}

func produceScript(t *testing.T, s *Service) error {
	script := redis.NewScript("return redis.call('RPUSH', KEYS[1], ARGV[1])")
	p, err := redis.NewScriptProducer(open(t, s.options()), script, redis.ProducerOptions{Key: "q"})
	require.NoError(t, err)
	return produce(t, s, jobCount(200, 400), func(i int, done func(error)) error {
		return p.RunAsync(t.Context(), func(_ redis.Reply, err error) { done(err) }, []string{"q"}, wide(i)...)
	}, "LLEN", "q")
}

// framework returns a feature that enqueues copies of job. count is as for produce.
func framework[O any](newProducer func(*redis.Client, O) (*enqueue.Producer, error), o O, job enqueue.Job, count ...string) feature {
	job.Task = "app.task"
	return func(t *testing.T, s *Service) error {
		p, err := newProducer(open(t, s.options()), o)
		if err != nil {
			return err
		}
		defer p.Shutdown(bounded(t))
		return produce(t, s, jobCount(10, 30), func(_ int, done func(error)) error {
			return p.EnqueueAsync(t.Context(), job, func(_ string, err error) { done(err) })
		}, count...)
	}
}

var (
	tomorrow         = time.Now().Add(24 * time.Hour)
	sidekiq          = framework(enqueue.NewSidekiq, enqueue.SidekiqOptions{Queue: "q"}, enqueue.Job{}, "LLEN", "queue:q")
	sidekiqScheduled = framework(enqueue.NewSidekiq, enqueue.SidekiqOptions{Queue: "q"}, enqueue.Job{Due: tomorrow}, "ZCARD", "schedule")
	celery           = framework(enqueue.NewCelery, enqueue.CeleryOptions{Queue: "q"}, enqueue.Job{}, "LLEN", "q")
	asynq            = framework(enqueue.NewAsynq, enqueue.AsynqOptions{Queue: "q"}, enqueue.Job{}, "LLEN", "asynq:{q}:pending")
	rq               = framework(enqueue.NewRQ, enqueue.RQOptions{Queue: "q"}, enqueue.Job{}, "LLEN", "rq:queue:q")
)

func bullmq(priority int, count, key string) feature {
	job := enqueue.Job{Payload: []byte("{}")}
	if key == "delayed" {
		job.Due = tomorrow
	}
	return framework(enqueue.NewBullMQ, enqueue.BullMQOptions{Queue: "{q}", Priority: priority}, job, count, "bull:{q}:"+key)
}
