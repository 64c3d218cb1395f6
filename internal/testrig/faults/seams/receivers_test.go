package seams

import (
	"context"
	"sync"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/redis"
)

// receiverRows are the long-lived readers, which must outlast each fault.
var receiverRows = map[string]row{
	"ConsumerAtRead":   consumer("XREADGROUP"),
	"ConsumerAtClaim":  consumer("XCLAIM"),
	"ConsumerAtDelete": consumer("XDEL"),
	"WorkerAtStart":    worker(true, "ZRANGEBYSCORE", "XPENDING", "XGROUP"),
	"WorkerAtRead":     worker(false, "\nXREADGROUP\r"),
	"WorkerAtEnd":      worker(false, "\nXDEL\r", "\nXCLAIM\r", "'XADD'"),
	"WorkerAtParking":  worker(false, "'ZADD'"),
	"Subscription":     subscription,
}

func (s *seam) streamOptions() redis.StreamOptions {
	return redis.StreamOptions{Stream: s.queue, Group: "workers", Name: "one", Batch: 2, TTR: 10 * patience}
}

func (s *seam) worker() redis.StreamWorker {
	return redis.StreamWorker{Client: s.open(), Options: s.streamOptions(), Delete: true, MaxPause: time.Hour}
}

// consumer is the row of a StreamConsumer that meets the fault at the given command. Reserve must
// deliver each job once.
func consumer(trigger string) row {
	return func(s *seam) {
		const jobs = 6
		for n := range jobs {
			s.witness("XADD", s.queue, "*", "name", jobName(n))
		}
		c, err := redis.NewStreamConsumer(s.open(), s.streamOptions())
		require.NoError(s, err)
		defer c.Close()

		deletions := map[string]error{}
		for n := range jobs {
			job, err := c.Reserve(s.ctx)
			require.NoError(s, err, "Reserve gave up")
			name := job.Fields["name"]
			require.NotContains(s, deletions, name, "delivered twice")
			if n == 0 {
				s.network.arm(trigger)
			}

			err = job.Touch(s.ctx)
			s.checkFate(err)
			assert.NotErrorIs(s, err, redis.ErrReservationLost)
			deletions[name] = job.Delete(s.ctx)
		}

		left := s.stored(s.queue)
		for name, err := range deletions {
			s.checkOutcome(name, err, 1-left[name])
		}
		assert.Zero(s, c.Stats().Trimmed)
	}
}

// worker is the row of a StreamWorker that meets the fault at the given words, from its start or once it
// is running. Run must go on, and each job must end once: finished, or as a dead letter.
func worker(atStart bool, triggers ...string) row {
	return func(s *seam) {
		const jobs = 8
		kinds := []string{"good", "snoozes", "fails once", "dies"}
		var mu sync.Mutex
		tries := map[string]int{}
		finished := map[string]int{}

		w := s.worker()
		w.Parallel, w.DeadStream = 4, s.key("dead")
		w.Handle = func(_ context.Context, job *redis.Job) error {
			mu.Lock()
			defer mu.Unlock()
			name := job.Fields["name"]
			tries[name]++
			switch kind, first := job.Fields["kind"], tries[name] == 1; {
			case kind == "dies":
				return redis.ErrDoNotRetry
			case kind == "snoozes" && first:
				return redis.Snooze(time.Millisecond)
			case kind == "fails once" && first:
				return redis.RetryAfter(0, nil)
			}
			finished[name]++
			return nil
		}

		if atStart {
			s.network.arm(triggers...)
		}
		ctx, cancel := context.WithCancel(s.ctx)
		ended := make(chan error, 1)
		go func() { ended <- w.Run(ctx) }()
		defer func() {
			cancel()
			assert.NoError(s, <-ended, "Run gave up")
		}()
		whileRunning := func(what string, done func() bool) {
			s.await(what, func() bool {
				require.Empty(s, ended, "Run has ended")
				time.Sleep(100 * time.Millisecond) // each question costs the witness a connection
				return done()
			})
		}

		whileRunning("the group exists", func() bool { return s.witness("EXISTS", s.queue) == "1" })
		if !atStart {
			s.network.arm(triggers...)
		}
		for n := range jobs {
			s.witness("XADD", s.queue, "*", "name", jobName(n), "kind", kinds[n%len(kinds)])
		}
		whileRunning("all jobs have ended", func() bool { return s.network.over() && s.witness("XLEN", s.queue) == "0" })

		dead := s.stored(w.DeadStream)
		assert.Len(s, dead, jobs/len(kinds))
		mu.Lock()
		defer mu.Unlock()
		for n := range jobs {
			assert.Equal(s, 1, finished[jobName(n)]+dead[jobName(n)], "ends of %s", jobName(n))
		}
		assert.Zero(s, w.Client.Stats().Consumers.Trimmed)
	}
}

// subscription meets the fault as it adds a channel. Both channels must work afterwards, and a lost
// connection must be reported as a gap.
func subscription(s *seam) {
	first, second := s.key("first"), s.key("second")
	sub, err := s.open().Subscribe(s.ctx, first)
	require.NoError(s, err)
	defer sub.Close()

	s.network.arm(second)
	require.NoError(s, sub.Subscribe(s.ctx, second))

	received := map[string]bool{}
	gap := false
	s.await("both channels deliver", func() bool {
		s.witness("PUBLISH", first, "x")
		s.witness("PUBLISH", second, "x")
		ctx, cancel := context.WithTimeout(s.ctx, 100*time.Millisecond)
		defer cancel()
		for m, err := sub.Receive(ctx); err == nil; m, err = sub.Receive(ctx) {
			received[m.Channel] = true
			gap = gap || m.Missed != nil
		}
		return received[first] && received[second]
	})
	assert.True(s, gap || s.network.fault == failover, "the gap was not reported")
}
