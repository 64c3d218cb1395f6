package redis

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// prefixing returns an interceptor that puts prefix before each key.
func prefixing(prefix string) Interceptor {
	return Interceptor{Key: func(_ context.Context, key string) string { return prefix + key }}
}

// callLog records the names of the calls that begin and end.
type callLog struct {
	sync.Mutex
	before, after []string
}

func (l *callLog) interceptor() Interceptor {
	note := func(to *[]string, call *Call) {
		l.Lock()
		defer l.Unlock()
		*to = append(*to, call.Name)
	}
	return Interceptor{
		Before: func(ctx context.Context, call *Call) (context.Context, error) { note(&l.before, call); return ctx, nil },
		After:  func(_ context.Context, call *Call, _ error) { note(&l.after, call) },
	}
}

// interceptedPath is one way to call a client. Its run function leaves on the servers either only
// the key "k", or only the keys "k1" to "k3", which are on three shards.
type interceptedPath struct {
	name  string
	calls string // a regular expression for the names of its calls, joined by commas
	seed  string // a setup command, run first without interceptors
	run   func(t *testing.T, c *Client) error
}

// awaited submits a command and waits for its completion.
func awaited(submit func(fdengine.Completion) error) error {
	o := newOutcome()
	if err := submit(o); err != nil {
		return err
	}
	<-o.done
	return o.err
}

func onLent(c *Client, f func(*Conn) error) error {
	conn, err := c.Lend(bg)
	if err != nil {
		return err
	}
	defer conn.Close()
	return f(conn)
}

func interceptedPaths() []interceptedPath {
	type T = *testing.T
	fill := func(p *Pipeline) error { p.Incr("k"); p.Incr("k"); return nil }
	script := func() *Script { return NewScript("return redis.call('INCR', KEYS[1]) -- " + rand.Text()) }
	twice := func(t T, c *Client, s *Script) error { // the first run falls back to EVAL, the second uses EVALSHA
		return cmp.Or(second(c.RunScript(bg, s, []string{"k"})), second(c.RunScript(bg, s, []string{"k"})))
	}
	return []interceptedPath{
		{"typed", "SET", "", func(t T, c *Client) error { return c.Set(bg, "k", strings.Repeat("v", 1<<15)) }},
		{"typed with settings", "SET", "", func(t T, c *Client) error { return c.With(CallOptions{Timeout: time.Hour}).Set(bg, "k", "v") }},
		{"wrapping Doer", "BLPOP", "RPUSH p:k a b", func(t T, c *Client) error { return second(Typed(struct{ Doer }{c}).BLPop(bg, time.Hour, "k")) }},
		{"Do twice", "INCR,INCR", "", func(t T, c *Client) error { cmd := Incr("k"); return cmp.Or(c.Do(bg, cmd), c.Do(bg, cmd)) }},
		{"renamed command", "X.SETNX", "", func(t T, c *Client) error { return c.Do(bg, NewCmd("X.SETNX", "k", "v")) }},
		{"DoBatch", "PIPELINE INCR", "", func(t T, c *Client) error {
			return c.DoBatch(bg, []*Cmd{Incr("k1"), Incr("k2"), Incr("k3")}, nil)
		}},
		{"DoBatch with a repeat", "PIPELINE INCR", "", func(t T, c *Client) error { cmd := Incr("k"); return c.DoBatch(bg, []*Cmd{cmd, cmd}, nil) }},
		{"pipeline", "PIPELINE INCR", "", func(t T, c *Client) error { return c.Pipelined(bg, fill) }},
		{"TxPipeline", "MULTI INCR", "", func(t T, c *Client) error { return c.TxPipelined(bg, fill) }},
		{"Tx", "MULTI", "", func(t T, c *Client) error { return c.Do(bg, NewTx(Incr("k"), Get("k"))) }},
		{"Watch", "WATCH,INCR,MULTI INCR", "", func(t T, c *Client) error {
			err := c.Watch(bg, func(tx *Conn) error { return cmp.Or(second(c.Incr(bg, "k")), tx.TxPipelined(bg, fill)) }, "k")
			// Expected: the abort shows that WATCH and INCR were sent with the same key.
			if errors.Is(err, ErrTxAborted) {
				return nil
			}
			return cmp.Or(err, errors.New("not aborted"))
		}},
		{"Lend", "INCR,PIPELINE INCR", "", func(t T, c *Client) error {
			return onLent(c, func(conn *Conn) error { return cmp.Or(conn.Do(bg, Incr("k")), conn.Pipelined(bg, fill)) })
		}},
		{"Lend for a pipeline", "PIPELINE INCR", "", func(t T, c *Client) error {
			return onLent(c, func(conn *Conn) error { return conn.Pipelined(bg, fill) })
		}},
		{"script", "EVALSHA,EVALSHA", "", func(t T, c *Client) error { return twice(t, c, script()) }},
		{"RefusedWhole script", "EVALSHA,EVALSHA", "", func(t T, c *Client) error { return twice(t, c, script().RefusedWhole()) }},
		{"RefusedWhole", "EVAL", "", func(t T, c *Client) error { return c.Do(bg, RefusedWhole{script().Eval([]string{"k"})}) }},
		{"blocking", "BLPOP,BLPOP", "RPUSH p:k a b c", func(t T, c *Client) error {
			return cmp.Or(equal(t, KeyValue{"p:k", "a"})(c.BLPop(bg, time.Hour, "k")), c.Blocking(bg, NewCmd("BLPOP", "k", 0)))
		}},
		{"uncacheable", "INCR", "", func(t T, c *Client) error { return c.Cached(time.Hour).Do(bg, Incr("k")) }},
		{"cached", "GET,SET,GET", "SET p:k old", func(t T, c *Client) error {
			hot := c.WithCache(time.Hour)
			get := func(want string) error { return equal(t, want)(hot.Get(bg, "k")) }
			return cmp.Or(get("old"), c.Set(bg, "k", "new"), get("new"))
		}},
		{"Submit", "INCR", "", func(t T, c *Client) error {
			return awaited(func(done fdengine.Completion) error { return c.Submit(bg, Incr("k"), done) })
		}},
		{"TrySubmit", "INCR", "", func(t T, c *Client) error {
			return awaited(func(done fdengine.Completion) error { return c.TrySubmit(Incr("k"), done) })
		}},
		{"Fire", "INCR", "", func(t T, c *Client) error {
			before := c.Stats().Fire.Succeeded
			err := c.Fire(Incr("k"))
			pollUntil(t, func() bool { return err != nil || c.Stats().Fire.Succeeded > before })
			return err
		}},
		{"Stream", "INCR,INCR,INCR", "", func(t T, c *Client) error {
			s := c.Stream()
			return cmp.Or(
				awaited(func(done fdengine.Completion) error { return s.TrySubmit(Incr("k"), done) }),
				awaited(func(done fdengine.Completion) error { return s.Submit(bg, Incr("k"), done) }), s.Do(bg, Incr("k")))
		}},
		{"DoAndWait", "INCR", "", func(t T, c *Client) error {
			return second(c.DoAndWait(bg, Incr("k"), WaitOptions{Replicas: 1, Timeout: -1}))
		}},
		{"HScanIter", "HSCAN", "HSET p:k f v", func(t T, c *Client) error {
			for field, err := range c.HScanIter(bg, "k", ScanArgs{}) {
				return equal(t, KeyValue{"f", "v"})(field, err)
			}
			return Nil
		}},
		{"ScanIter", "SCAN(,SCAN){0,2}", "SET p:k v", func(t T, c *Client) error {
			for key, err := range c.ScanIter(bg, ScanArgs{}) {
				return equal(t, "p:k")(key, err)
			}
			return Nil
		}},
		{"split", "PIPELINE INCR,EXISTS", "", func(t T, c *Client) error {
			return cmp.Or(c.DoBatch(bg, []*Cmd{Incr("k1"), Incr("k2"), Incr("k3")}, nil), equal(t, int64(3))(c.Exists(bg, "k1", "k2", "k3")))
		}},
		{"fan-out", "DBSIZE", "SET p:k v", func(t T, c *Client) error { return equal(t, int64(1))(c.DBSize(bg)) }},
		{"Ping", "PING", "SET p:k v", func(t T, c *Client) error { return c.Ping(bg) }},
		{"MasterOf", "INCR", "", func(t T, c *Client) error {
			master := c.MasterOf([]byte("k"))
			require.Contains(t, pointers(c.Masters()), pointers([]*Client{master})[0])
			// A lent connection follows no redirect, so this succeeds only on the key's master.
			return onLent(master, func(conn *Conn) error { return conn.Do(bg, Incr("k")) })
		}},
		{"subscription", "SUBSCRIBE,PSUBSCRIBE,PUBLISH", "SET p:k v", func(t T, c *Client) error {
			s, err := c.Subscribe(bg, "news")
			if err != nil {
				return err
			}
			defer s.Close()
			require.NoError(t, cmp.Or(s.PSubscribe(bg, "other*"), second(c.Publish(bg, "news", "v"))))
			m, err := s.Receive(bg)
			return equal(t, "news")(m.Channel, err)
		}},
		{"StreamConsumer", "XPENDING,XGROUP,XPENDING,XPENDING,XREADGROUP(,XPENDING|,XCLAIM)*,XACK,EVAL", "XADD p:k * f v", func(t T, c *Client) error {
			consumer, err := NewStreamConsumer(c, StreamOptions{Stream: "k", Group: "g", Name: "n", TTR: time.Hour})
			require.NoError(t, err)
			defer consumer.Close()
			job, err := consumer.Reserve(bg)
			if err != nil {
				return err
			}
			return job.Ack(bg)
		}},
		{"ListProducer", "PRODUCER PUSH,PRODUCER PUSH", "", func(t T, c *Client) error {
			p, err := NewListProducer(c, ProducerOptions{Key: "k", Replicas: 1})
			require.NoError(t, err)
			defer p.Close()
			done := make(chan error, 1)
			if err := cmp.Or(p.Push(bg, "a"), p.PushAsync(bg, "b", func(err error) { done <- err })); err != nil {
				return err
			}
			return <-done
		}},
		{"StreamProducer", "PRODUCER ADD", "", func(t T, c *Client) error {
			p, err := NewStreamProducer(c, ProducerOptions{Key: "k"})
			require.NoError(t, err)
			defer p.Close()
			return second(p.Add(bg, "f", "v"))
		}},
	}
}

func pointers(clients []*Client) (all []string) {
	for _, c := range clients {
		all = append(all, fmt.Sprintf("%p", c))
	}
	return all
}

func TestInterceptorsRunOnceOnEveryPath(t *testing.T) {
	eachDeployment(t, func(t *testing.T, masters []*testserver.Redis, open func(Options) *Client) {
		plain, denied := open(Options{CacheBytes: 1 << 20}), errors.New("denied")
		reset := func(seed string) {
			require.NoError(t, plain.FlushAll(bg))
			if seed != "" {
				do(t, plain, split(seed))
			}
		}
		for _, path := range interceptedPaths() {
			t.Run(path.name, func(t *testing.T) {
				reset(path.seed)
				seeded, _ := storedKeys(t, masters)
				refuse := Interceptor{Before: func(context.Context, *Call) (context.Context, error) { return nil, denied }}
				err := path.run(t, plain.WithInterceptors(prefixing("p:"), refuse))
				require.ErrorIs(t, err, denied)
				require.Equal(t, fdengine.NotSent, fdengine.FateOf(err))
				keys, lanes := storedKeys(t, masters)
				require.Equal(t, seeded, keys)
				require.Zero(t, lanes)

				var log callLog
				require.NoError(t, path.run(t, plain.WithInterceptors(log.interceptor(), prefixing("p:"))))
				require.Regexp(t, "^"+path.calls+"$", strings.Join(log.before, ","))
				require.ElementsMatch(t, log.before, log.after)
				keys, lanes = storedKeys(t, masters)
				require.Contains(t, []string{"p:k", "p:k1 p:k2 p:k3"}, strings.Join(keys, " "))
				require.Equal(t, strings.HasSuffix(path.name, "Producer"), lanes > 0)
			})
		}
		for _, m := range masters {
			require.NotContains(t, m.Text("INFO", "errorstats"), "MOVED", "routing uses the rewritten key")
		}

		t.Run("cache hits and invalidation", func(t *testing.T) {
			reset("SET p:k old")
			hot := plain.WithInterceptors(prefixing("p:")).WithCache(time.Hour)
			hits := plain.Stats().Cache.Hits
			pollUntil(t, func() bool { // poll, because invalidations from resetting the keys above may still arrive
				require.NoError(t, equal(t, "old")(hot.Get(bg, "k")))
				return plain.Stats().Cache.Hits > hits
			})
			require.NoError(t, open(Options{}).Set(bg, "p:k", "new"))
			pollUntil(t, func() bool { v, _ := hot.Get(bg, "k"); return v == "new" })
		})
		t.Run("replica reads", func(t *testing.T) {
			reset("SET p:k v")
			var log callLog
			c, reads := open(Options{ReplicaReads: true}).WithInterceptors(log.interceptor(), prefixing("p:")), 0
			pollUntil(t, func() bool {
				reads++
				before := c.Stats().Replicas.Reads
				v, _ := c.Get(bg, "k")
				return v == "v" && c.Stats().Replicas.Reads > before
			})
			require.Len(t, log.before, reads)
		})
		t.Run("a pipeline of 500 is one round trip", func(t *testing.T) {
			reset("")
			var log callLog
			p := plain.WithInterceptors(log.interceptor(), prefixing("p:")).Pipeline()
			var want []string
			for i := range 500 {
				p.Set(fmt.Sprint(i), "v")
				want = append(want, fmt.Sprint("p:", i))
			}
			for _, m := range masters {
				m.Text("CLIENT", "PAUSE", "60000", "WRITE")
			}
			done := make(chan error, 1)
			go func() { done <- p.Exec(bg) }()
			pollUntil(t, func() bool { return plain.Stats().Engine.InFlightCommands >= 500 }) // all 500 are sent before any reply
			for _, m := range masters {
				m.Text("CLIENT", "UNPAUSE")
			}
			require.NoError(t, <-done)
			require.Equal(t, []string{"PIPELINE SET"}, log.before)
			keys, _ := storedKeys(t, masters)
			require.ElementsMatch(t, want, keys)
		})
	})
}
