package enqueue_test

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// The paused shard has more queues than the client has commands in flight.
func TestAPausedShardHidesNoLossOfAnother(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t)
	paused, flushed := nodes.Nodes[0], nodes.Nodes[1]
	c := connect(t, redis.Options{Addrs: nodes.Addrs(), Engine: fdengine.Options{Window: 64}})
	p, err := asynq.open(c, "mail", redis.ProducerOptions{})
	require.NoError(t, err)

	const queues = 1200
	results := make(chan error, queues)
	for i := range queues {
		job := enqueue.Job{Task: "t", Queue: "q" + strconv.Itoa(i)}
		require.NoError(t, p.EnqueueAsync(bg, job, func(_ string, err error) { results <- err }))
	}
	for range queues {
		require.NoError(t, <-results)
	}
	lost := flushed.Int("EVAL", "return #redis.call('KEYS', 'asynq:*:pending')", "0")
	flushed.Text("FLUSHALL")
	paused.Text("CLIENT", "PAUSE", "600000", "WRITE")
	defer paused.Text("CLIENT", "UNPAUSE")

	_, err = p.Shutdown(bg)
	require.Equal(t, &redis.LossError{Jobs: lost}, err)
}

func TestALossIsLocatedOnlyIfOneSenderHadAllJobs(t *testing.T) {
	r := newRig(t, sidekiq)
	for at, want := range map[time.Time]*redis.LossError{{}: {Jobs: 2, Since: 1, Located: true}, due: {Jobs: 2}} {
		p := r.producer()
		r.add(p, enqueue.Job{Task: "lost"})
		r.add(p, enqueue.Job{Task: "lost"})
		r.do("FLUSHALL")
		r.add(p, enqueue.Job{Task: "kept", Due: at})
		require.Equal(t, want, second(p.Shutdown(bg)))
	}
}

// A lane counts a repeat like a stored job, and the caller does not.
func TestALossBesideARepeatIsNotLocated(t *testing.T) {
	r := newRig(t, asynq)
	p := r.own(r.open(r.client, "mail", redis.ProducerOptions{StopOnFailure: true}))
	job := enqueue.Job{Task: "t", ID: "a"}
	r.add(p, job)
	r.do("SET", r.texts("KEYS", "*:producer:*")[0], "0 0")
	require.ErrorIs(t, second(p.Enqueue(bg, job)), enqueue.ErrExists)

	loss, _ := errors.AsType[*redis.LossError](second(p.Shutdown(bg)))
	require.False(t, loss.Located)
}

func TestAClosedProducerNamesItself(t *testing.T) {
	p := newRig(t, celery).producer()
	require.NoError(t, p.Close())
	for _, queue := range []string{"", "sms"} {
		_, err := p.Enqueue(bg, enqueue.Job{Task: "t", Queue: queue})
		require.ErrorIs(t, err, fdengine.ErrClosed)
		require.EqualError(t, err, "producer closed (not sent)")
	}
}

// Only later callbacks can free the room of the named queue, and they wait for this one.
func TestACallbackDoesNotWaitForRoomThatItHoldsUp(t *testing.T) {
	r := newRig(t, sidekiq)
	p := r.own(r.open(r.client, "mail", redis.ProducerOptions{QueueBytes: 1 << 20}))
	named := enqueue.Job{Task: "t", Queue: "sms"}
	result := make(chan error, 1)
	require.NoError(t, p.EnqueueAsync(bg, enqueue.Job{Task: "t"}, func(string, error) {
		var err error
		for err == nil {
			err = p.EnqueueAsync(bg, named, func(string, error) {})
		}
		result <- err
	}))

	select {
	case err := <-result:
		require.ErrorIs(t, err, fdengine.ErrReentrant)
	case <-time.After(2 * time.Minute):
		t.Fatal("the callback hangs")
	}
	require.NoError(t, second(p.Shutdown(bg)))
	require.Greater(t, r.server.Int("LLEN", "queue:sms"), 100_000, "it waited for room while that could end")
}
