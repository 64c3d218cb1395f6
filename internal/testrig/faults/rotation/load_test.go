package rotation

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/redis"
)

const (
	pace = 20 * time.Millisecond // between the messages of a flow
	last = "last"                // the final message of a flow
)

// load is the work of one client. Its keys start with its name.
type load struct {
	t      *testing.T
	name   string
	client *redis.Client

	ctx     context.Context // canceled if the test fails
	stop    chan struct{}
	running sync.WaitGroup
}

func startLoad(t *testing.T, name string, c *redis.Client) *load {
	l := &load{t: t, name: name, client: c, stop: make(chan struct{})}
	var cancel context.CancelFunc
	l.ctx, cancel = context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(func() { cancel(); l.running.Wait() })
	for i := range 6 { // enough keys to reach each shard
		l.count(name + ":count:" + strconv.Itoa(i))
	}
	l.subscribe()
	l.block()
	l.produce()
	return l
}

func (l *load) finish() {
	close(l.stop)
	l.running.Wait()
}

// wait waits for d, and reports false if the load should stop instead.
func (l *load) wait(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-l.stop:
	case <-l.ctx.Done():
	}
	return false
}

// flow sends numbered messages at the given interval, and requires each to arrive once, in order.
func (l *load) flow(what string, every time.Duration, send func(string) error, receive func() (string, error)) {
	what = l.name + " " + what
	sent := make(chan int, 1)
	l.running.Go(func() {
		n := 0
		for l.wait(every) && assert.NoError(l.t, send(strconv.Itoa(n)), what) {
			n++
		}
		sent <- n
		assert.NoError(l.t, send(last), what)
	})
	l.running.Go(func() {
		for n := 0; ; n++ {
			got, err := receive()
			if err == nil && got == last {
				assert.Equal(l.t, <-sent, n, what)
				return
			}
			if !assert.NoError(l.t, err, what) || !assert.Equal(l.t, strconv.Itoa(n), got, what) {
				return
			}
		}
	})
}

// count increments key, which is never retried, and reads it in the ways that use other connections.
func (l *load) count(key string) {
	l.running.Go(func() {
		for want := int64(1); l.wait(pace); want++ {
			got, err := l.client.Incr(l.ctx, key)
			if !assert.NoError(l.t, err, key) || !assert.Equal(l.t, want, got, key) {
				return
			}
			_, err = l.client.Exists(l.ctx, key)
			if !assert.NoError(l.t, err, key) || !assert.NoError(l.t, l.client.Do(l.ctx, redis.NewCmd("PING").FailFast()), key) {
				return
			}
		}
	})
}

func (l *load) subscribe() {
	channel := l.name + ":channel"
	s, err := l.client.Subscribe(l.ctx, channel)
	require.NoError(l.t, err)
	l.t.Cleanup(func() { _ = s.Close() })
	l.flow("subscription", pace, func(text string) error {
		return l.client.Do(l.ctx, redis.Publish(channel, text))
	}, func() (string, error) {
		m, err := s.Receive(l.ctx)
		assert.Nil(l.t, m.Missed, l.name)
		return string(m.Payload), err
	})
}

// block runs calls that stay blocked across renewals: one gets an element now and then, one only
// at the end, and one times out.
func (l *load) block() {
	for _, every := range []time.Duration{777 * time.Millisecond, time.Hour} {
		key := l.name + ":list:" + every.String()
		l.flow("BLPop "+every.String(), every, func(text string) error { return l.client.Do(l.ctx, redis.RPush(key, text)) }, l.popper(key))
	}
	l.running.Go(func() {
		const timeout = 1500 * time.Millisecond
		for l.wait(pace) {
			began := time.Now()
			_, err := l.client.BLPop(l.ctx, timeout, l.name+":empty")
			if !assert.ErrorIs(l.t, err, redis.Nil, l.name) || !assert.Greater(l.t, time.Since(began), timeout-pace, l.name) {
				return
			}
		}
	})
}

func (l *load) popper(key string) func() (string, error) {
	return func() (string, error) {
		popped, err := l.client.BLPop(l.ctx, redis.Forever, key)
		return popped.Value, err
	}
}

// produce feeds a list whose jobs a replica confirms, and a stream that a consumer reads.
func (l *load) produce() {
	list, err := redis.NewListProducer(l.client, redis.ProducerOptions{Key: "{" + l.name + "}:jobs", Replicas: 1})
	require.NoError(l.t, err)
	l.flow("list producer", pace, func(text string) error { return list.Push(l.ctx, text) }, l.popper("{"+l.name+"}:jobs"))

	key := "{" + l.name + "-stream}"
	stream, err := redis.NewStreamProducer(l.client, redis.ProducerOptions{Key: key})
	require.NoError(l.t, err)
	consumer, err := redis.NewStreamConsumer(l.client, redis.StreamOptions{Stream: key, Group: "workers", Name: "one"})
	require.NoError(l.t, err)
	l.t.Cleanup(func() { _ = consumer.Close() })
	l.flow("stream consumer", 333*time.Millisecond, func(text string) error {
		_, err := stream.Add(l.ctx, "n", text)
		return err
	}, func() (string, error) {
		job, err := consumer.Reserve(l.ctx)
		if err != nil {
			return "", err
		}
		return job.Fields["n"], job.Ack(l.ctx)
	})
}
