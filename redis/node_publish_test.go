package redis_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
)

type ignoreResult struct{}

func (ignoreResult) Complete(fdengine.Command, error) {}

func TestPublisherLeavesADemotedServer(t *testing.T) {
	ctx := context.Background()
	cmd := func() *redis.Cmd { return redis.NewCmd("spublish", "c", "m") }
	queue := func(p *redis.Pipeline) error { p.Set("k", "v"); p.Publish("c", "m"); return nil }
	lent := func(f func(*redis.Conn) error) func(*redis.Client) error {
		return func(c *redis.Client) error { return c.Watch(ctx, f) }
	}
	for name, publish := range map[string]func(*redis.Client) error{
		"typed":            func(c *redis.Client) error { _, err := c.Publish(ctx, "c", "m"); return err },
		"Do":               func(c *redis.Client) error { return c.Do(ctx, cmd()) },
		"DoBatch":          func(c *redis.Client) error { return c.DoBatch(ctx, []*redis.Cmd{cmd()}, nil) },
		"Submit":           func(c *redis.Client) error { return c.Submit(ctx, cmd(), ignoreResult{}) },
		"Fire":             func(c *redis.Client) error { return c.Fire(cmd()) },
		"Stream":           func(c *redis.Client) error { return c.Stream().Do(ctx, cmd()) },
		"Blocking":         func(c *redis.Client) error { return c.Blocking(ctx, cmd()) },
		"pipeline":         func(c *redis.Client) error { return c.Pipelined(ctx, queue) },
		"transaction":      func(c *redis.Client) error { return c.TxPipelined(ctx, queue) },
		"lent":             lent(func(c *redis.Conn) error { return c.Do(ctx, cmd()) }),
		"lent pipeline":    lent(func(c *redis.Conn) error { return c.Pipelined(ctx, queue) }),
		"lent transaction": lent(func(c *redis.Conn) error { return c.TxPipelined(ctx, queue) }),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e, c := newEndpoint(t, redis.Options{})
				eachSecond(3, func() { require.NoError(t, publish(c)) })
				e.replicas.Store(int32(e.Conns()))
				eachSecond(3, func() { _ = publish(c) }) // a lent connection may report the move
				e.heard.Store(0)
				eachSecond(3, func() { require.NoError(t, publish(c)) })
				require.EqualValues(t, 3, e.heard.Load())
			})
		})
	}
}

func TestPublisherWithABacklogLeavesADemotedServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, c := newEndpoint(t, redis.Options{})
		e.replicas.Store(1)
		e.publishTakes = 100 * time.Millisecond
		publish := func(n int) {
			for range n {
				require.NoError(t, c.Submit(t.Context(), redis.Publish("c", "m"), ignoreResult{}))
			}
		}
		publish(100) // a backlog of 10 s
		eachSecond(40, func() { publish(10) })
		require.Positive(t, e.heard.Load())
		require.Zero(t, c.Stats().Engine.Cuts)
	})
}

// Dragonfly and Kvrocks take a HELLO without a version for HELLO 2, and call a replica "slave".
func TestPollKeepsTheProtocol(t *testing.T) {
	for name, test := range map[string]struct {
		protocol      int
		lent, changed bool
		want          string
	}{
		"shared":           {want: "HELLO 3"},
		"RESP2":            {protocol: 2, want: "HELLO"},
		"lent":             {lent: true, want: "HELLO 3"},
		"lent and changed": {lent: true, changed: true, want: "HELLO 3"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e, c := newEndpoint(t, redis.Options{Protocol: test.protocol})
				e.replicaRole = "slave"
				e.replicas.Store(1)
				var publisher redis.Doer = c
				if test.lent {
					conn, err := c.Lend(t.Context())
					require.NoError(t, err)
					defer conn.Close()
					publisher = conn
				}
				if test.changed {
					require.NoError(t, publisher.Do(t.Context(), redis.NewCmd("SELECT", 1)))
				}
				eachSecond(3, func() { _ = publisher.Do(t.Context(), redis.Publish("c", "m")) })
				last, _ := e.lastHello.Load(0)
				require.Equal(t, test.want, last)
				require.Equal(t, test.changed, e.polls.Load() == 0)
				require.Equal(t, !test.changed, e.Conns() > 1, "the client looks for a primary")
			})
		})
	}
}

func TestOnlyAPublisherInUsePolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, c := newEndpoint(t, redis.Options{})
		use := func() { require.NoError(t, c.Set(t.Context(), "k", "v")) }
		eachSecond(10, use)
		require.Zero(t, e.polls.Load())
		require.NoError(t, c.Fire(redis.NewCmd("PUBLISH", "c", "m")))
		eachSecond(300, func() {})
		require.EqualValues(t, 1, e.polls.Load())
		e.noRole.Store(true)
		eachSecond(10, use)
		require.EqualValues(t, 6, e.polls.Load())
		require.Equal(t, 1, e.Conns(), "a poll without a role changes nothing")
	})
}

func TestPublisherDoesNotPollWithoutHello(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, c := newEndpoint(t, redis.Options{})
		e.noHello.Store(true)
		eachSecond(10, func() {
			require.NoError(t, c.Do(t.Context(), redis.NewCmd("PUBLISH", "c", "m")))
			require.NoError(t, c.Blocking(t.Context(), redis.NewCmd("PUBLISH", "c", "m")))
		})
		require.Zero(t, e.polls.Load())
	})
}

func TestPublisherOnAReplicaBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		e, c := newEndpoint(t, redis.Options{Engine: fdengine.Options{Logger: pool.NewLogger(slog.New(slog.NewTextHandler(&log, nil)))}})
		publish := func() { require.NoError(t, c.Do(t.Context(), redis.NewCmd("PUBLISH", "c", "m"))) }
		e.replicas.Store(1000)
		eachSecond(100, publish)
		require.Equal(t, 1+7, e.Conns(), "dials after 2, 4, 8, 16, 32, 62 and 92 s")
		require.Equal(t, 1, strings.Count(log.String(), "publishing to a replica"))
		e.replicas.Store(1)
		eachSecond(30, publish)
		require.Positive(t, e.heard.Load())
	})
}

func TestUnusedStreamKnowsThatItsClientIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := newEndpoint(t, redis.Options{})
		require.NoError(t, c.Close())
		require.ErrorIs(t, c.Stream().Reset(), fdengine.ErrClosed)
	})
}

func TestLentPublishKeepsItsLongTimeout(t *testing.T) {
	for _, count := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			e, c := newEndpoint(t, redis.Options{Engine: fdengine.Options{ReadTimeout: time.Second}})
			conn, err := c.Lend(t.Context())
			require.NoError(t, err)
			defer conn.Close()
			e.delay.Store(int64(5 * time.Second))
			p := conn.With(redis.CallOptions{Timeout: time.Minute}).Pipeline()
			for range count {
				p.Publish("c", "m")
			}
			require.NoError(t, p.Exec(t.Context()))
			require.EqualValues(t, count, e.heard.Load())
		})
	}
}

func TestAClosedConnAndOnConnectMakeNoPublisher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		publish := func(ctx context.Context, c *redis.Conn) error { return c.Do(ctx, redis.NewCmd("PUBLISH", "c", "m")) }
		e, c := newEndpoint(t, redis.Options{OnConnect: publish})
		conn, err := c.Lend(t.Context())
		require.NoError(t, err)
		conn.Close()
		require.ErrorIs(t, publish(t.Context(), conn), fdengine.ErrNotSent)

		eachSecond(10, func() { require.NoError(t, c.Set(t.Context(), "k", "v")) })
		require.Zero(t, e.polls.Load())
	})
}

func TestALentPublisherStaysOnItsPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, c := newEndpoint(t, redis.Options{})
		require.NoError(t, c.Set(t.Context(), "k", "v"))
		conn, err := c.Lend(t.Context())
		require.NoError(t, err)
		defer conn.Close()

		eachSecond(10, func() { require.NoError(t, conn.Do(t.Context(), redis.Publish("c", "m"))) })
		require.EqualValues(t, 10, e.heard.Load())
		require.Equal(t, 2, e.Conns())
	})
}
