package lone

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// submitter is the only caller of a producer. It numbers its jobs.
type submitter struct {
	producer interface {
		Shutdown(context.Context) (fdengine.Report, error)
		Stats() redis.ProducerStats
		Close() error
		Done() <-chan struct{}
	}
	form  string // also the key
	push  func(ctx context.Context, job string) error
	calls int
	sent  []string // a batch is delivered even if its caller has left
}

// eachForm runs test for each form that a batch can have.
func eachForm(t *testing.T, c *redis.Client, test func(*testing.T, *submitter)) {
	for _, form := range []string{"small jobs", "transaction", "stream", "script"} {
		t.Run(form, func(t *testing.T) { test(t, newSubmitter(t, c, form)) })
	}
}

func newSubmitter(t *testing.T, c *redis.Client, form string) *submitter {
	s := &submitter{form: form}
	o := redis.ProducerOptions{Key: form, Lanes: 1}
	switch form {
	case "stream":
		p, err := redis.NewStreamProducer(c, o)
		require.NoError(t, err)
		s.producer = p
		s.push = func(ctx context.Context, job string) error { return errorOf(p.Add(ctx, "job", job)) }
	case "script":
		p, err := redis.NewScriptProducer(c, redis.NewScript("redis.call('RPUSH', KEYS[1], ARGV[1])"), o)
		require.NoError(t, err)
		s.producer = p
		s.push = func(ctx context.Context, job string) error { return errorOf(p.Run(ctx, []string{form}, job)) }
	default:
		p, err := redis.NewListProducer(c, o)
		require.NoError(t, err)
		s.producer = p
		s.push = func(ctx context.Context, job string) error { return p.Push(ctx, job) }
	}

	t.Cleanup(func() { _ = s.producer.Close(); <-s.producer.Done() })
	return s
}

func (s *submitter) add() error { return s.addUntil(context.Background()) }

func (s *submitter) addUntil(ctx context.Context) error {
	s.calls++
	number := strconv.Itoa(s.calls)
	job := number
	if s.form == "transaction" {
		job += strings.Repeat(" ", 1<<10)
	}

	err := s.push(ctx, job)
	if !errors.Is(err, fdengine.ErrNotSent) {
		s.sent = append(s.sent, number)
	}
	return err
}

// requireStored shuts the producer down, and checks that server has each job once and in order.
func (s *submitter) requireStored(t *testing.T, server *testserver.Redis) {
	require.NoError(t, errorOf(s.producer.Shutdown(t.Context())))

	read := []string{"LRANGE", s.form, "0", "-1"}
	if s.form == "stream" {
		read = []string{"XRANGE", s.form, "-", "+"}
	}
	reply, err := server.Do(read...)
	require.NoError(t, err)

	var stored []string
	for _, job := range reply.([]any) {
		if entry, ok := job.([]any); ok {
			job = entry[1].([]any)[1]
		}
		stored = append(stored, strings.TrimSpace(job.(string)))
	}
	require.Equal(t, s.sent, stored)
}

func TestALoneBatchWithACutReplyIsStoredOnce(t *testing.T) {
	eachTransport(t, func(t *testing.T, r rig) {
		eachForm(t, r.client, func(t *testing.T, s *submitter) {
			for _, offset := range []int64{1, 5, 9} {
				asLoneCaller(t, r.client, s.add, func() {
					before := s.producer.Stats().Deduplicated
					r.link.Each(func(k *relay.Link) { k.Lanes(relay.Replies)[0].CutAfter(offset, memnet.Cut{}) })
					require.NoError(t, s.add())
					require.Equal(t, before+1, s.producer.Stats().Deduplicated)
				})
			}
			s.requireStored(t, r.server)
		})
	})
}

func TestLoneBatchesAmongCutsAndCancels(t *testing.T) {
	eachTransport(t, func(t *testing.T, r rig) {
		rng := tally.Rand(2)
		eachForm(t, r.client, func(t *testing.T, s *submitter) {
			for round := range tally.Count(10, 200) {
				untilLone(t, r.client, s.add)

				ctx, cancel := context.WithCancel(t.Context())
				time.AfterFunc(time.Duration(rng.IntN(300))*time.Microsecond, func() {
					if round%2 == 0 {
						r.link.Each((*relay.Link).Cut)
					}
					cancel()
				})
				for ctx.Err() == nil {
					if err := s.addUntil(ctx); err != nil {
						require.ErrorIs(t, err, context.Canceled)
					}
				}
			}
			s.requireStored(t, r.server)
		})
	})
}

func TestCloseEndsALoneBatchThatGetsNoReply(t *testing.T) {
	eachTransport(t, func(t *testing.T, r rig) {
		s := newSubmitter(t, r.client, "small jobs")
		asLoneCaller(t, r.client, func() error { return s.add() }, func() {
			r.link.Each(func(k *relay.Link) { k.Freeze(relay.Replies) })
			jobs := r.server.Int("LLEN", s.form)
			ended := make(chan error, 1)
			go func() { ended <- s.add() }()
			require.Eventually(t, func() bool { return r.server.Int("LLEN", s.form) > jobs }, time.Minute, time.Millisecond)

			require.NoError(t, s.producer.Close())
			err := <-ended
			require.ErrorIs(t, err, fdengine.ErrClosed)
			require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)

			r.link.Each(func(k *relay.Link) { k.Thaw(relay.Replies) })
			s = newSubmitter(t, r.client, s.form)
		})
	})
}

// The primary dies after the replica has received a lone batch, and before the client has its reply.
func TestALoneBatchIsNotRepeatedOnTheNewPrimary(t *testing.T) {
	for _, form := range []string{"small jobs", "transaction"} {
		t.Run(form, func(t *testing.T) {
			t.Parallel()
			primary, replica := testserver.StartReplicated(t)
			link := relay.Start(t, primary.Addr(), relay.Options{})
			o := redis.Options{Addr: link.Addr()}
			o.Engine.ReadTimeout = time.Minute
			client := connect(t, o)
			s := newSubmitter(t, client, form)

			asLoneCaller(t, client, s.add, func() {
				link.Each(func(k *relay.Link) { k.Freeze(relay.Replies) })
				before := loneCalls(client)
				jobs := len(s.sent)
				ended := make(chan error, 1)
				go func() { ended <- s.add() }()
				require.Eventually(t, func() bool { return replica.Int("LLEN", form) > jobs }, time.Minute, time.Millisecond)

				if loneCalls(client) > before {
					primary.Kill9()
					replica.Text("REPLICAOF", "NO", "ONE")
					link.SetBackend(replica.Addr())
				}
				link.Each((*relay.Link).Cut)
				require.NoError(t, <-ended)
			})

			untilLone(t, client, s.add)
			s.requireStored(t, replica)
		})
	}
}

func TestAPlannedFailoverAmongLoneBatches(t *testing.T) {
	primary, replica := testserver.StartReplicated(t)
	client := connect(t, redis.Options{Addrs: []string{primary.Addr(), replica.Addr()}})

	eachForm(t, client, func(t *testing.T, s *submitter) {
		untilLone(t, client, s.add)
		require.Eventually(t, func() bool { return primary.Replicated(1) == nil }, time.Minute, time.Millisecond)
		untilLone(t, client, s.add)

		host, port, err := net.SplitHostPort(replica.Addr())
		require.NoError(t, err)
		sessions := client.Stats().Engine.Sessions
		var failover sync.WaitGroup
		failover.Go(func() { _, err = primary.Do("FAILOVER", "TO", host, port) })
		for calls := 0; client.Stats().Engine.Sessions == sessions && calls < 100_000; calls++ {
			require.NoError(t, s.add())
		}
		failover.Wait()
		require.NoError(t, err)

		primary, replica = replica, primary
		untilLone(t, client, s.add)
		require.Contains(t, primary.Text("INFO", "replication"), "role:master")
		s.requireStored(t, primary)
	})
}
