package seams

import (
	"cmp"
	"errors"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/proto/resp"
	"github.com/fdengine/fullduplex/redis"
)

// A sender adds one job to the case's queue.
type sender func(job string) error

// A series is the calls of a row that sends its jobs one by one.
type series struct {
	trigger string // the word at which the fault strikes; by default the next job to leave after the second
	key     string // where the jobs are stored; by default seam.queue
	waits   bool   // no call may fail
	removes bool   // a call that runs removes its job
}

// run sends jobs from before the fault until two have succeeded after it, and checks each outcome.
func (o series) run(s *seam, send sender) {
	var outcomes []error
	for recovered := 0; recovered < 2; {
		n := len(outcomes)
		if n == 2 {
			s.network.arm(cmp.Or(o.trigger, jobPrefix))
		}

		wasOver := s.network.over()
		err := send(jobName(n))
		outcomes = append(outcomes, err)
		if err == nil && wasOver {
			recovered++
		}

		require.NoError(s, s.ctx.Err(), "no recovery; the last call returned %v", err)
		if err != nil {
			time.Sleep(50 * time.Millisecond)
		}
	}

	stored := s.stored(cmp.Or(o.key, s.queue))
	for n, err := range outcomes {
		runs := stored[jobName(n)]
		if o.removes {
			runs = 1 - runs
		}
		s.checkOutcome(jobName(n), err, runs)
		assert.False(s, o.waits && err != nil, "gave up: %v", err)
	}
}

// call is the row of a call that needs only a client.
func call(send func(s *seam, c *redis.Client, job string) error) row {
	return func(s *seam) {
		c := s.open()
		series{}.run(s, func(job string) error { return send(s, c, job) })
	}
}

// lent is the row of a call on a connection from Lend.
func lent(send func(s *seam, conn *redis.Conn, job string) error) row {
	return call(func(s *seam, c *redis.Client, job string) error {
		conn, err := c.Lend(s.ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		return send(s, conn, job)
	})
}

func errOf[T any](_ T, err error) error { return err }

// unsent returns the outcome of a job that was not sent because an earlier call failed with err.
func unsent(err error) error { return &fdengine.CallError{Fate: fdengine.NotSent, Cause: err} }

func (s *seam) push(job string) *redis.Cmd { return redis.RPush(s.queue, job) }

func (s *seam) pushTx(job string) *redis.Tx {
	return redis.NewTx(redis.NewCmd("INCR", s.key("count")), s.push(job))
}

// pushAmongOthers runs a pipeline with the job in its middle, and returns the job's own error.
func (s *seam) pushAmongOthers(p *redis.Pipeline, job string, exec func() error) error {
	p.Incr(s.key("before"))
	pushed := p.RPush(s.queue, job)
	p.Incr(s.key("after"))
	s.checkFate(exec())
	return pushed.Err()
}

func (s *seam) execAmongOthers(p *redis.Pipeline, job string) error {
	return s.pushAmongOthers(p, job, func() error { return p.Exec(s.ctx) })
}

var (
	pushScript = redis.NewScript(`return redis.call('RPUSH', KEYS[1], ARGV[1])`)
	oneReplica = redis.WaitOptions{Replicas: 1}
)

type completion chan error

func (c completion) Complete(_ fdengine.Command, err error) { c <- err }

// callRows are the calls that may fail, but must then tell the truth.
var callRows = map[string]row{
	"Do":    call(func(s *seam, c *redis.Client, job string) error { return c.Do(s.ctx, s.push(job)) }),
	"typed": call(func(s *seam, c *redis.Client, job string) error { return errOf(c.RPush(s.ctx, s.queue, job)) }),
	"Ask": call(func(s *seam, c *redis.Client, job string) error {
		return errOf(redis.Ask(s.ctx, c, s.push(job), (*redis.Cmd).Int64))
	}),
	"Submit": call(func(s *seam, c *redis.Client, job string) error {
		done := make(completion, 1)
		if err := c.Submit(s.ctx, s.push(job), done); err != nil {
			return err
		}
		return <-done
	}),
	"Fire":   call(fire),
	"Stream": call(sendInStream),

	"Pipeline": call(func(s *seam, c *redis.Client, job string) error { return s.execAmongOthers(c.Pipeline(), job) }),
	"Start": call(func(s *seam, c *redis.Client, job string) error {
		p := c.Pipeline()
		return s.pushAmongOthers(p, job, func() error { return p.Start(s.ctx).Wait() })
	}),
	"DoBatch": call(func(s *seam, c *redis.Client, job string) error {
		errs := make([]error, 2)
		s.checkFate(c.DoBatch(s.ctx, []*redis.Cmd{redis.Get(s.key("other")), s.push(job)}, errs))
		return errs[1]
	}),

	"Tx":         call(func(s *seam, c *redis.Client, job string) error { return c.Do(s.ctx, s.pushTx(job)) }),
	"TxPipeline": call(func(s *seam, c *redis.Client, job string) error { return s.execAmongOthers(c.TxPipeline(), job) }),
	"Watch": call(func(s *seam, c *redis.Client, job string) error {
		watched := false
		err := c.Watch(s.ctx, func(conn *redis.Conn) error {
			watched = true
			return conn.Do(s.ctx, s.pushTx(job))
		}, s.key("count"))
		if !watched {
			return unsent(err)
		}
		return err
	}),

	"Lend":         lent(func(s *seam, conn *redis.Conn, job string) error { return conn.Do(s.ctx, s.push(job)) }),
	"LendTx":       lent(func(s *seam, conn *redis.Conn, job string) error { return conn.Do(s.ctx, s.pushTx(job)) }),
	"LendPipeline": lent(func(s *seam, conn *redis.Conn, job string) error { return s.execAmongOthers(conn.Pipeline(), job) }),
	"DoAndWait": call(func(s *seam, c *redis.Client, job string) error {
		return errOf(c.DoAndWait(s.ctx, s.push(job), oneReplica))
	}),
	"DoAndWaitTx": call(func(s *seam, c *redis.Client, job string) error {
		return errOf(c.DoAndWait(s.ctx, s.pushTx(job), oneReplica))
	}),
	"DoAndWaitAtWAIT": func(s *seam) {
		c := s.open()
		series{trigger: "\nWAIT\r"}.run(s, func(job string) error { return errOf(c.DoAndWait(s.ctx, s.push(job), oneReplica)) })
	},
	"Blocking": call(func(s *seam, c *redis.Client, job string) error {
		s.witness("RPUSH", s.key(job), job)
		return c.Blocking(s.ctx, redis.NewCmd("BLMOVE", s.key(job), s.queue, "LEFT", "RIGHT", 0))
	}),

	"RunScript": call(func(s *seam, c *redis.Client, job string) error {
		return errOf(c.RunScript(s.ctx, pushScript, []string{s.queue}, job))
	}),
	"RefusedWhole": call(func(s *seam, c *redis.Client, job string) error {
		return errOf(c.RunScript(s.ctx, pushScript.RefusedWhole(), []string{s.queue}, job))
	}),

	"Cached":    cachedRead,
	"NewClient": newClient,
	"Status":    status,
	"Scan":      scan,
	"Cancel": func(s *seam) {
		w := s.worker()
		series{trigger: "XDEL", removes: true}.run(s, func(job string) error {
			return errOf(w.Cancel(s.ctx, s.witness("XADD", s.queue, "*", "name", job)))
		})
	},
}

// fire derives the job's outcome from the counters.
func fire(s *seam, c *redis.Client, job string) error {
	before := c.Stats().Fire
	_ = c.Fire(s.push(job))

	var after redis.FireStats
	s.await("the command has an outcome", func() bool {
		after = c.Stats().Fire
		return after.Succeeded+after.Failed+after.Dropped+after.Maybe == after.Calls
	})
	switch {
	case after.Succeeded > before.Succeeded:
		return nil
	case after.Maybe > before.Maybe:
		return &fdengine.CallError{Fate: fdengine.MaybeExecuted}
	}
	return unsent(errors.New("dropped or refused"))
}

// sendInStream also checks that a Stream stops after a failure. The exception is a stated limit:
// UNAVAILABLE is an ordinary error reply, so a Stream needs fdproxy's close mode.
func sendInStream(s *seam, c *redis.Client, job string) error {
	stream := c.MasterOf([]byte(s.queue)).Stream()
	defer stream.Close()

	err := stream.Do(s.ctx, s.push(job))
	if reply, ok := err.(*redis.ServerError); !ok || reply.Code != "UNAVAILABLE" {
		stopped := errors.Is(stream.Flush(s.ctx), fdengine.ErrStreamBroken)
		assert.Equal(s, err != nil, stopped, "whether the Stream stopped after %v", err)
	}
	return err
}

// cachedRead checks that the cache never hides the client's own write.
func cachedRead(s *seam) {
	if s.deployment.kind == cluster && s.route != direct {
		s.Skip("fdproxy refuses CLIENT TRACKING in front of a cluster")
	}

	c := s.open(func(o *redis.Options) { o.CacheBytes = 1 << 20 })
	series{trigger: "LRANGE"}.run(s, func(job string) error {
		if err := c.Do(s.ctx, s.push(job)); err != nil {
			return err
		}
		if jobs, err := c.WithCache(time.Hour).LRange(s.ctx, s.queue, 0, -1); err == nil {
			assert.Contains(s, jobs, job)
		}
		return nil
	})
}

// newClient connects during the fault. It must wait, and then lack nothing that a handshake provides.
func newClient(s *seam) {
	earlier := s.open()
	s.await("the route works", func() bool { return earlier.Ping(s.ctx) == nil })
	if s.network.fault == outage {
		s.network.begin()
	} else {
		s.network.arm("HELLO", "MULTI", jobName(0))
	}

	c := s.open()
	first := c.Do(s.ctx, s.push(jobName(0)))

	// In a cluster, one master answers the handshake while fdproxy may still give up on another.
	handshakeEndsOutage := s.route == direct || s.deployment.kind != cluster
	if s.network.fault == outage && handshakeEndsOutage {
		require.NoError(s, first)
	}
	s.await("a transaction works", func() bool { return c.Do(s.ctx, s.pushTx(jobName(1))) == nil })
	s.checkOutcome(jobName(0), first, s.stored(s.queue)[jobName(0)])

	// Disconnects during a handshake can downgrade it until the client has checked again.
	s.await("the client speaks RESP3", func() bool {
		frame, _ := redis.Ask(s.ctx, c, redis.NewCmd("HGETALL", s.key("absent")), func(cmd *redis.Cmd) ([]byte, error) {
			return redis.As(cmd, (*resp.Reader).Raw)
		})
		require.False(s, s.route == replyMode && string(frame) == "*0\r\n", "an error reply has caused a fallback to RESP2")
		return string(frame) == "%0\r\n"
	})
}

// scan meets the fault halfway. It may fail, but must not end early without an error.
func scan(s *seam) {
	if s.network.fault == failover && s.route != direct && s.deployment.kind != cluster {
		s.Skip("a stated limit: fdproxy hides that the cursor has reached another server")
	}

	const members = 1000
	s.witness("EVAL", "for i = 1, ARGV[1] do redis.call('SADD', KEYS[1], 'm' .. i) end", "1", s.queue, strconv.Itoa(members))
	arm := sync.OnceFunc(func() { s.network.arm("SSCAN") })
	seen := map[string]bool{}
	for member, err := range s.open().SScanIter(s.ctx, s.queue, redis.ScanArgs{Count: 100}) {
		if err != nil {
			s.checkFate(err)
			s.await("the fault is over", s.network.over)
			return
		}
		seen[member] = true
		if len(seen) == members/2 {
			arm()
		}
	}
	assert.Equal(s, members, len(seen))
}

// status checks that each successful Status is right.
func status(s *seam) {
	w := s.worker()
	var entries int64
	series{trigger: "ZCOUNT"}.run(s, func(job string) error {
		got, err := w.Status(s.ctx)
		if err != nil {
			return err
		}
		assert.Equal(s, entries, got.Entries)
		s.witness("XADD", s.queue, "*", "name", job)
		s.deployment.replicate(s.T) // a client with one address keeps reading from a demoted server
		entries++
		return nil
	})
}

func (s *seam) producerOptions() redis.ProducerOptions {
	return redis.ProducerOptions{Key: s.queue, Timeout: patience}
}

// listProducer is the row of a ListProducer whose jobs have that much padding.
func listProducer(padding, replicas int) row {
	return func(s *seam) {
		o := s.producerOptions()
		o.Replicas = replicas
		p, err := redis.NewListProducer(s.open(), o)
		require.NoError(s, err)
		defer p.Close()
		series{waits: true}.run(s, func(job string) error { return p.Push(s.ctx, job+strings.Repeat(" ", padding)) })
	}
}

// sidekiq is the row of package enqueue's producer for Sidekiq, which also registers its queue. With
// atRegistration, that first command meets the fault.
func sidekiq(atRegistration bool) row {
	return func(s *seam) {
		s.skipSidekiqOnCluster()
		c := s.open()
		p, err := enqueue.NewSidekiq(c, enqueue.SidekiqOptions{Queue: s.network.name, Producer: redis.ProducerOptions{Timeout: patience}})
		require.NoError(s, err)
		defer p.Close()

		o := series{key: "queue:" + s.network.name, waits: true}
		if atRegistration {
			o.trigger = "no further fault"
			s.await("the client is connected", func() bool { return c.Ping(s.ctx) == nil })
			s.network.arm("\nSADD\r")
		}
		o.run(s, func(job string) error {
			return errOf(p.Enqueue(s.ctx, enqueue.Job{Task: "Deliver", Args: []any{job}}))
		})
		s.await("the queue is registered", func() bool { return s.witness("SISMEMBER", "queues", s.network.name) == "1" })
	}
}

func (s *seam) skipSidekiqOnCluster() {
	if s.deployment.kind == cluster {
		s.Skip("Sidekiq does not run on a cluster")
	}
}

// producerRows are the calls that must store each job exactly once.
var producerRows = map[string]row{
	"ListProducer":          listProducer(0, 0),
	"ListProducerInTx":      listProducer(4000, 0),
	"ListProducerConfirmed": listProducer(0, 1),
	"ListProducerWhileIdle": func(s *seam) {
		c := s.open()
		p, err := redis.NewListProducer(c, s.producerOptions())
		require.NoError(s, err)
		defer p.Close()
		series{waits: true}.run(s, func(job string) error {
			_, _ = c.Get(s.ctx, s.key(job)) // meets the fault, so that no batch is in doubt
			return p.Push(s.ctx, job)
		})
	},
	"StreamProducer": func(s *seam) {
		p, err := redis.NewStreamProducer(s.open(), s.producerOptions())
		require.NoError(s, err)
		defer p.Close()
		series{waits: true}.run(s, func(job string) error { return errOf(p.Add(s.ctx, "name", job)) })
	},
	"ScriptProducer": func(s *seam) {
		p, err := redis.NewScriptProducer(s.open(), pushScript, s.producerOptions())
		require.NoError(s, err)
		defer p.Close()
		series{waits: true}.run(s, func(job string) error { return errOf(p.Run(s.ctx, []string{s.queue}, job)) })
	},

	"enqueueSidekiq":      sidekiq(false),
	"enqueueRegistration": sidekiq(true),
	"enqueueBullMQ": func(s *seam) {
		o := enqueue.BullMQOptions{Prefix: s.key("bull"), Queue: "mail", Producer: redis.ProducerOptions{Timeout: patience}}
		p, err := enqueue.NewBullMQ(s.open(), o)
		require.NoError(s, err)
		defer p.Close()
		series{key: s.key("bull:mail:wait"), waits: true}.run(s, func(job string) error {
			return errOf(p.Enqueue(s.ctx, enqueue.Job{Task: "deliver", Payload: []byte(strconv.Quote(job))}))
		})
	},
}
