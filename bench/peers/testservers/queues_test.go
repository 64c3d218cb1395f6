package testservers_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// opener creates the producer of a framework.
type opener func(*redis.Client) (*enqueue.Producer, error)

func openWith[Options any](open func(*redis.Client, Options) (*enqueue.Producer, error), o Options) opener {
	return func(c *redis.Client) (*enqueue.Producer, error) { return open(c, o) }
}

// openBullMQ first stores meta, which are fields and values, as the queue's settings.
func openBullMQ(priority int, meta ...string) opener {
	return func(c *redis.Client) (*enqueue.Producer, error) {
		for i := 0; i < len(meta); i += 2 {
			if err := c.Do(bg, redis.NewCmd("HSET", "bull:q:meta", meta[i], meta[i+1])); err != nil {
				return nil, err
			}
		}
		return enqueue.NewBullMQ(c, enqueue.BullMQOptions{Queue: "q", Priority: priority, Logger: slog.New(slog.DiscardHandler)})
	}
}

// sizes returns the type and the number of elements of each key.
func sizes(t *testing.T, c *redis.Client) map[string]string {
	keys, err := c.Keys(bg, "*")
	require.NoError(t, err)
	all := map[string]string{}
	for _, key := range keys {
		kind, err := c.Type(bg, key)
		require.NoError(t, err)
		count := map[string]string{"string": "STRLEN", "list": "LLEN", "set": "SCARD", "zset": "ZCARD", "hash": "HLEN", "stream": "XLEN"}[kind]
		n, err := redis.Ask(bg, c, redis.NewCmd(count, key), (*redis.Cmd).Int64)
		require.NoError(t, err, key)
		all[key] = fmt.Sprint(kind, " of ", n)
	}
	return all
}

// miniredis has another Lua interpreter than Redis, so each branch of the scripts must run on it.
func TestFrameworksStoreTheSameKeysAsOnRedis(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	for name, open := range map[string]opener{
		"Sidekiq":                openWith(enqueue.NewSidekiq, enqueue.SidekiqOptions{}),
		"ActiveJob":              openWith(enqueue.NewSidekiq, enqueue.SidekiqOptions{ActiveJob: true}),
		"Celery":                 openWith(enqueue.NewCelery, enqueue.CeleryOptions{}),
		"asynq":                  openWith(enqueue.NewAsynq, enqueue.AsynqOptions{}),
		"RQ":                     openWith(enqueue.NewRQ, enqueue.RQOptions{}),
		"BullMQ":                 openBullMQ(0),
		"BullMQ with a priority": openBullMQ(2_000_000),
		"BullMQ with limits":     openBullMQ(0, "version", "bullmq:5.1.0", "concurrency", "2", "opts.maxLenEvents", "5000"),
		"BullMQ of a port":       openBullMQ(0, "version", "other:1.0"),
		"BullMQ 5, paused":       openBullMQ(0, "paused", "1"),
		"BullMQ 6, paused":       openBullMQ(0, "version", "bullmq:6.0.0", "paused", "1"),
		"BullMQ 9":               openBullMQ(0, "version", "bullmq:9.0.0"),
	} {
		t.Run(name, func(t *testing.T) {
			load := func(addr string) (stored map[string]string, knowsID bool) {
				c := connect(t, redis.Options{Addr: addr})
				p, err := open(c)
				require.NoError(t, err)
				require.NoError(t, p.Check(bg))
				first := enqueue.Job{Task: "app.Deliver", ID: "first"}
				require.NoError(t, errOf(p.Enqueue(bg, first)))
				knowsID = errors.Is(errOf(p.Enqueue(bg, first)), enqueue.ErrExists)
				for i := range 250 {
					job := enqueue.Job{Task: "app.Deliver", ID: fmt.Sprint("job", i)}
					if i%5 == 0 {
						job.Due = time.Now().Add(time.Hour)
					}
					require.NoError(t, p.EnqueueAsync(bg, job, func(_ string, err error) { assert.NoError(t, err) }))
				}
				require.NoError(t, errOf(p.Shutdown(bg)))
				return sizes(t, c), knowsID
			}
			server.Text("FLUSHALL")
			want, redisKnowsID := load(server.Addr())
			got, knowsID := load(miniredis.RunT(t).Addr())
			require.NotEmpty(t, want)
			require.Equal(t, want, got)
			require.Equal(t, redisKnowsID, knowsID)
		})
	}
}

func TestProducersSendFullBatchesToMiniredis(t *testing.T) {
	m := miniredis.RunT(t)
	c := connect(t, redis.Options{Addr: m.Addr()})
	list, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "list", Lanes: 1})
	require.NoError(t, err)
	scriptOnly, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "scriptOnly", Lanes: 1, ScriptOnly: true})
	require.NoError(t, err)
	stream, err := redis.NewStreamProducer(c, redis.ProducerOptions{Key: "stream", Lanes: 1})
	require.NoError(t, err)
	script, err := redis.NewScriptProducer(c, redis.NewScript(`return redis.call('RPUSH', KEYS[1], ARGV[1])`), redis.ProducerOptions{Key: "script", Lanes: 1})
	require.NoError(t, err)

	var want []string
	check := func(err error) { assert.NoError(t, err) }
	for i := range 2500 {
		job := fmt.Sprint("job", i)
		want = append(want, job)
		check(list.PushAsync(bg, job, check))
		check(scriptOnly.PushAsync(bg, job, check))
		check(stream.AddAsync(bg, func(_ string, err error) { check(err) }, "n", job))
		check(script.RunAsync(bg, func(reply redis.Reply, err error) {
			length, notInteger := reply.Int64()
			check(errors.Join(err, notInteger))
			assert.EqualValues(t, i+1, length)
		}, []string{"script"}, job))
	}
	require.NoError(t, errOf(c.Shutdown(bg)))
	for _, key := range []string{"list", "scriptOnly", "script"} {
		got, err := m.List(key)
		require.NoError(t, err)
		require.Equal(t, want, got, key)
	}
	entries, err := m.Stream("stream")
	require.NoError(t, err)
	require.Len(t, entries, len(want))
	for i, entry := range entries {
		require.Equal(t, []string{"n", want[i]}, entry.Values)
	}
}

func TestConsumerRedeliversOnMiniredis(t *testing.T) {
	m := miniredis.RunT(t)
	c := connect(t, redis.Options{Addr: m.Addr()})
	ctx, cancel := context.WithTimeout(bg, time.Minute)
	defer cancel()
	reserve := func(name string) *redis.Job {
		consumer, err := redis.NewStreamConsumer(c, redis.StreamOptions{Stream: "s", Group: "g", Name: name})
		require.NoError(t, err)
		job, err := consumer.Reserve(ctx)
		require.NoError(t, errors.Join(err, consumer.Close()))
		return job
	}
	for range 2 {
		require.NoError(t, errOf(m.XAdd("s", "*", []string{"f", "v"})))
	}
	expired := reserve("first")
	prefetched := reserve("second")
	require.NotEqual(t, expired.ID, prefetched.ID)
	require.Equal(t, 1, prefetched.Deliveries)
	require.NoError(t, prefetched.Ack(ctx))

	m.SetTime(time.Now().Add(time.Hour))
	again := reserve("third")
	require.Equal(t, expired.ID, again.ID)
	require.Equal(t, 2, again.Deliveries)
	require.ErrorIs(t, expired.Touch(ctx), redis.ErrReservationLost)
}

// FastForward expires a producer's lane, but every job is still stored. A restart without data is a loss.
func TestShutdownOnMiniredisReportsOnlyRealLosses(t *testing.T) {
	type shutdown func(context.Context) error
	for name, addJob := range map[string]func(*testing.T, *redis.Client) shutdown{
		"list": func(t *testing.T, c *redis.Client) shutdown {
			p, err := redis.NewListProducer(c, redis.ProducerOptions{Key: "jobs"})
			require.NoError(t, err)
			require.NoError(t, p.Push(bg, "job"))
			return func(ctx context.Context) error { return errOf(p.Shutdown(ctx)) }
		},
		"client": func(t *testing.T, c *redis.Client) shutdown {
			p, err := redis.NewStreamProducer(c, redis.ProducerOptions{Key: "jobs"})
			require.NoError(t, err)
			require.NoError(t, errOf(p.Add(bg, "n", 0)))
			return func(ctx context.Context) error { return errOf(c.Shutdown(ctx)) }
		},
		"enqueue": func(t *testing.T, c *redis.Client) shutdown {
			p, err := enqueue.NewAsynq(c, enqueue.AsynqOptions{})
			require.NoError(t, err)
			require.NoError(t, errOf(p.Enqueue(bg, enqueue.Job{Task: "mail"})))
			return func(ctx context.Context) error { return errOf(p.Shutdown(ctx)) }
		},
	} {
		t.Run(name+", FastForward", func(t *testing.T) {
			m := miniredis.RunT(t)
			shutdown := addJob(t, connect(t, redis.Options{Addr: m.Addr()}))
			m.FastForward(time.Hour)
			require.NoError(t, shutdown(bg))
		})

		t.Run(name+", restart", func(t *testing.T) {
			m := miniredis.NewMiniRedis()
			require.NoError(t, m.StartAddr(testserver.FreeAddr(t)))
			t.Cleanup(m.Close)
			c := connect(t, redis.Options{Addr: m.Addr()})
			shutdown := addJob(t, c)

			m.Close()
			m.FlushAll()
			require.NoError(t, m.Restart())
			require.NoError(t, c.Ping(bg))
			require.ErrorAs(t, shutdown(bg), new(*redis.LossError))
		})
	}
}
