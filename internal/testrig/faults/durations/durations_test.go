package durations

import (
	"bufio"
	"context"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/beanstalkd"
	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/largest"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
	"github.com/fdengine/fullduplex/redis/vconn"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// bounded returns a context that ends a hung test. It has no deadline, which would hide the option's.
func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	timer := time.AfterFunc(20*time.Second, cancel)
	t.Cleanup(func() { timer.Stop() })
	return ctx
}

// refused reports whether there is an error, which must name the field.
func refused(t *testing.T, err error, field string) bool {
	if err != nil {
		require.Regexp(t, field+`:? (is|must) `, err.Error())
	}
	return err != nil
}

func open(t *testing.T, o redis.Options) *redis.Client {
	c, err := redis.Open(bounded(t), o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return c
}

// complete sets the options that o's durations depend on.
func complete(o redis.Options) redis.Options {
	o.Engine.BackoffMax = max(o.Engine.BackoffMax, o.Engine.BackoffMin)
	o.ReplicaReads = o.ReplicaMaxStale > 0
	return o
}

func TestRedisOptions(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	largest.Durations(t, redis.Options{Addr: server.Addr()}, func(t *testing.T, o redis.Options, _ string) {
		c := open(t, complete(o))
		ctx, key := bounded(t), t.Name()
		p, err := redis.NewListProducer(c, redis.ProducerOptions{Key: key})
		require.NoError(t, err)
		require.NoError(t, p.Push(ctx, "job"))
		_, err = p.Shutdown(ctx)
		require.NoError(t, err)
		_, err = c.BLPop(ctx, redis.Forever-1, key)
		require.NoError(t, err)
		s, err := c.Subscribe(ctx, key)
		require.NoError(t, err)
		defer s.Close()
		require.NoError(t, s.Ping(ctx))

		// The other timeouts still expire.
		server.Text("CLIENT", "PAUSE", "60000", "WRITE")
		_, err = c.With(redis.CallOptions{Timeout: 30 * time.Millisecond}).Incr(ctx, key)
		server.Text("CLIENT", "UNPAUSE")
		require.ErrorIs(t, err, fdengine.ErrTimeout)
		require.NoError(t, c.Ping(ctx))
	})
}

func TestRedisCalls(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	c := open(t, redis.Options{Addr: server.Addr()})
	largest.Durations(t, redis.CallOptions{}, func(t *testing.T, o redis.CallOptions, _ string) {
		_, err := c.With(o).LPush(bounded(t), t.Name(), "job")
		require.NoError(t, err)
		_, err = c.With(o).BLPop(bounded(t), redis.Forever, t.Name())
		require.NoError(t, err)
	})
	largest.Durations(t, redis.ProducerOptions{Key: "jobs"}, func(t *testing.T, o redis.ProducerOptions, field string) {
		if p, err := redis.NewListProducer(c, o); !refused(t, err, field) {
			defer p.Close()
			require.NoError(t, p.Push(bounded(t), "job"))
		}
	})
}

func TestWaitOptions(t *testing.T) {
	primary, _ := testserver.StartReplicated(t)
	c := open(t, redis.Options{Addr: primary.Addr()})
	largest.Durations(t, redis.WaitOptions{Replicas: 1}, func(t *testing.T, o redis.WaitOptions, _ string) {
		acks, err := c.DoAndWait(bounded(t), redis.NewCmd("INCR", "n"), o)
		require.NoError(t, err)
		require.Equal(t, 1, acks.Replicas)
	})
}

func TestCacheKeepsKeyWithLongestTTL(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	c := open(t, redis.Options{Addr: server.Addr(), CacheBytes: 1 << 20})
	server.Text("SET", "k", "v", "EX", "10000000000")
	for range 3 {
		_, err := c.WithCache(redis.Forever).Get(bounded(t), "k")
		require.NoError(t, err)
	}
	require.Contains(t, server.Text("INFO", "commandstats"), "cmdstat_get:calls=1,")
}

func TestPoolAndExchange(t *testing.T) {
	base := pool.Options{Addr: testserver.StartRedis(t, testserver.RedisOptions{}).Addr()}
	pingTwice := func(t *testing.T, o pool.Options, x fdengine.ExchangeOptions) {
		p, err := pool.New(o)
		require.NoError(t, err)
		defer p.Close()
		x.Protocol = redis.NewProtocol(o.Addr)
		used := map[string]bool{}
		for range 2 {
			conn, err := p.Lease(bounded(t))
			require.NoError(t, err)
			used[conn.LocalAddr().String()] = true
			_, err = fdengine.Exchange(bounded(t), conn, redis.NewCmd("PING").WithTimeout(redis.Forever), x)
			require.NoError(t, err)
			p.Put(conn)
		}
		require.Len(t, used, 1, "connections")
	}
	largest.Durations(t, base, func(t *testing.T, o pool.Options, _ string) { pingTwice(t, o, fdengine.ExchangeOptions{}) })
	largest.Durations(t, fdengine.ExchangeOptions{}, func(t *testing.T, x fdengine.ExchangeOptions, _ string) { pingTwice(t, base, x) })
}

func TestVirtualConnections(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{Password: "secret"})
	type options struct { // a Dialer must not be copied
		Client                redis.Options
		IdleTimeout, Deadline time.Duration
	}
	largest.Durations(t, options{Deadline: 20 * time.Second}, func(t *testing.T, o options, field string) {
		if field == "ReplicaMaxStale" {
			t.Skip("a dialer does not support ReplicaReads")
		}
		d := &vconn.Dialer{Options: complete(o.Client), IdleTimeout: o.IdleTimeout}
		defer d.Close()
		conn, err := d.DialContext(bounded(t), "tcp", server.Addr())
		require.NoError(t, err)
		defer conn.Close()
		require.NoError(t, conn.SetDeadline(time.Now().Add(o.Deadline)))
		_, err = io.WriteString(conn, "AUTH secret\r\nSET k v\r\n")
		require.NoError(t, err)
		replies := bufio.NewReader(conn)
		for range 2 {
			reply, err := replies.ReadString('\n')
			require.NoError(t, err)
			require.Equal(t, "+OK\r\n", reply)
		}
	})
}

func TestBeanstalkd(t *testing.T) {
	base := beanstalkd.Options{Addr: testserver.StartBeanstalkd(t).Addr()}
	put := func(t *testing.T, o beanstalkd.Options, p beanstalkd.Put) error {
		o.Engine.BackoffMax = max(o.Engine.BackoffMax, o.Engine.BackoffMin)
		c, err := beanstalkd.New(o)
		require.NoError(t, err)
		defer c.Close()
		_, err = c.Put(bounded(t), &p)
		return err
	}
	largest.Durations(t, base, func(t *testing.T, o beanstalkd.Options, _ string) { require.NoError(t, put(t, o, beanstalkd.Put{})) })
	largest.Durations(t, beanstalkd.Put{}, func(t *testing.T, p beanstalkd.Put, field string) { refused(t, put(t, base, p), field) })
}

func TestEnqueue(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	c := open(t, redis.Options{Addr: server.Addr()})
	largest.Durations(t, enqueue.BullMQOptions{Queue: "q"}, func(t *testing.T, o enqueue.BullMQOptions, field string) {
		if p, err := enqueue.NewBullMQ(c, o); !refused(t, err, field) {
			defer p.Close()
			if field == "Remember" {
				_, err := p.Enqueue(bounded(t), enqueue.Job{Task: "mail", ID: "remembered"})
				require.NoError(t, err)
				marker := server.Text("EVAL", "return redis.call('KEYS', '*:sent:*')[1]", "0")
				require.Greater(t, server.Int("TTL", marker), 1_000_000_000)
				return
			}
			id, err := p.Enqueue(bounded(t), enqueue.Job{Task: "mail"})
			require.NoError(t, err)
			require.Regexp(t, `"(delay|age)":\d{10}`, server.Text("HGET", "bull:q:"+id, "opts"))
		}
	})
	largest.Durations(t, enqueue.Job{Task: "tasks.mail"}, func(t *testing.T, job enqueue.Job, field string) {
		p, err := enqueue.NewRQ(c, enqueue.RQOptions{Queue: "q"})
		require.NoError(t, err)
		defer p.Close()
		if id, err := p.Enqueue(bounded(t), job); !refused(t, err, field) {
			require.Regexp(t, `^\d{10}$`, server.Text("HGET", "rq:job:"+id, "timeout"))
		}
	})
}
