package redis_test

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis"
)

func openClient(t *testing.T, open func(redis.Options) (*redis.Client, error), o redis.Options) *redis.Client {
	c, err := open(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close(); <-c.Done() })
	return c
}

// endpoint is an address whose first connections may lead to a replica. It needs a synctest bubble.
type endpoint struct {
	*scripted.Server
	replicas                atomic.Int32 // connections with a lower index lead to a replica
	noHello, noRole, noPong atomic.Bool
	delay                   atomic.Int64            // nanoseconds before each reply
	wrap                    func(net.Conn) net.Conn // optional; set it before the first dial
	publishTakes            time.Duration           // likewise
	replicaRole             string                  // likewise; the default is "replica"
	lastHello               sync.Map                // by connection index
	polls, pings, heard     atomic.Int32            // heard counts the messages that reached the primary
}

func newEndpoint(t *testing.T, o redis.Options) (*endpoint, *redis.Client) {
	e := new(endpoint)
	e.Server = scripted.New(scripted.Options{Handshake: map[string]string{"CLIENT": "+OK\r\n"}, Transactions: true, Script: e.answer})
	t.Cleanup(func() { _ = e.Close() })
	o.Addr = "primary:1"
	o.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		client, server := memnet.Pipe(memnet.Options{})
		e.ServeConn(server)
		if e.wrap != nil {
			return e.wrap(client), nil
		}
		return client, nil
	}
	return e, openClient(t, redis.New, o)
}

func (e *endpoint) answer(c *scripted.ServerConn, r scripted.Request) scripted.Action {
	time.Sleep(time.Duration(e.delay.Load()))
	role := "master"
	if c.Index() < int(e.replicas.Load()) {
		role = cmp.Or(e.replicaRole, "replica")
	}
	switch r.Verb() {
	case "HELLO":
		if _, greeted := e.lastHello.Swap(c.Index(), strings.Join(r.Args, " ")); greeted || len(r.Args) == 1 {
			e.polls.Add(1)
		}
		if e.noHello.Load() {
			return scripted.Refuse("ERR unknown command 'HELLO'")
		}
		if e.noRole.Load() {
			role = ""
		}
		return scripted.Reply("%2\r\n+server\r\n+redis\r\n+role\r\n+" + role + "\r\n")
	case "PUBLISH", "SPUBLISH":
		if role == "master" {
			e.heard.Add(1)
		}
		return scripted.Action{Reply: []byte(":0\r\n"), Delay: e.publishTakes}
	case "SUBSCRIBE":
		return scripted.Action{Reply: scripted.PushFrame("subscribe", r.Token(), "1")}
	case "PING":
		e.pings.Add(1)
		if e.noPong.Load() && c.Index() == 0 {
			return scripted.Mute()
		}
		return scripted.Reply("+PONG\r\n")
	}
	return scripted.Action{}
}

func eachSecond(seconds int, f func()) {
	for range seconds {
		f()
		time.Sleep(time.Second)
	}
	synctest.Wait()
}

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
