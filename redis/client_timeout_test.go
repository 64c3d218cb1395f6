package redis

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// limitedCalls has one function for each call path of the client. Each makes one call with the
// given options.
var limitedCalls = map[string]func(c *Client, o CallOptions) error{
	"command":     func(c *Client, o CallOptions) error { return c.With(o).Set(bg, "k", "v") },
	"split":       func(c *Client, o CallOptions) error { return second(c.With(o).Del(bg, "a", "b")) },
	"all masters": func(c *Client, o CallOptions) error { return second(c.With(o).DBSize(bg)) },
	"scan":        func(c *Client, o CallOptions) error { return c.Do(bg, with(o, NewCmd("SCAN", 0))) },
	"hash scan":   func(c *Client, o CallOptions) error { return c.Do(bg, with(o, NewCmd("HSCAN", "k", 0))) },
	"blocking":    func(c *Client, o CallOptions) error { return c.Blocking(bg, with(o, NewCmd("BLPOP", "k", 0))) },
	"cached":      func(c *Client, o CallOptions) error { return second(c.With(o).WithCache(time.Minute).Get(bg, "k")) },
	"stream":      func(c *Client, o CallOptions) error { return c.Stream().Do(bg, with(o, Incr("k"))) },
	"one master":  func(c *Client, o CallOptions) error { return c.Do(bg, with(o, NewCmd("CLIENT", "LIST"))) },
	"eval":        func(c *Client, o CallOptions) error { return c.Do(bg, with(o, NewCmd("EVAL", "return 1", 1, "k"))) },
	"script": func(c *Client, o CallOptions) error {
		return second(c.With(o).RunScript(bg, NewScript("return 1").AllowReplay(), []string{"k"}))
	},
	"wait": func(c *Client, o CallOptions) error {
		return second(c.DoAndWait(bg, with(o, Incr("k")), WaitOptions{Replicas: 1}))
	},
	"transaction": func(c *Client, o CallOptions) error { return c.With(o).TxPipelined(bg, increments(2)) },
	"pipeline":    func(c *Client, o CallOptions) error { return c.With(o).Pipelined(bg, increments(2)) },
	"long pipeline": func(c *Client, o CallOptions) error {
		return c.With(o).Pipelined(bg, increments(8200))
	},
	"pipeline of split commands": func(c *Client, o CallOptions) error { return c.With(o).Pipelined(bg, splitDels) },
	"pipeline with fan-outs": func(c *Client, o CallOptions) error {
		return c.With(o).Pipelined(bg, func(p *Pipeline) error {
			for range 10 {
				p.Incr("k")
				p.DBSize()
			}
			return nil
		})
	},
	"pipeline with field expiry":    func(c *Client, o CallOptions) error { return c.With(o).Pipelined(bg, expireField) },
	"transaction with field expiry": func(c *Client, o CallOptions) error { return c.With(o).TxPipelined(bg, expireField) },
	"pipeline on a stream":          func(c *Client, o CallOptions) error { return Typed(c.Stream()).With(o).Pipelined(bg, increments(10)) },
	"scan on a stream": func(c *Client, o CallOptions) (err error) {
		for _, err = range Typed(c.Stream()).With(o).HScanIter(bg, "k", ScanArgs{}) {
		}
		return err
	},
	"built transaction": func(c *Client, o CallOptions) error {
		tx := NewTx(Incr("k"), NewCmd("MODULE.WRITE", "k")).WithTimeout(o.Timeout)
		if o.FailFast {
			tx.FailFast()
		}
		return c.Do(bg, tx)
	},
	"older command": func(c *Client, o CallOptions) error { return second(c.With(o).HExpire(bg, "k", time.Minute, "f")) },
	"older command on a stream": func(c *Client, o CallOptions) error {
		return second(Typed(c.Stream()).With(o).HExpire(bg, "k", time.Minute, "f"))
	},
	"transaction on a stream": func(c *Client, o CallOptions) error {
		return Typed(c.Stream()).With(o).TxPipelined(bg, increments(2))
	},
	"pipeline on a lent connection": func(c *Client, o CallOptions) error {
		conn, err := c.Lend(bg)
		if err != nil {
			return err
		}
		defer conn.Close()
		return conn.With(o).Pipelined(bg, increments(10))
	},
}

func with(o CallOptions, cmd *Cmd) *Cmd {
	o.apply(cmd)
	return cmd
}

func increments(n int) func(*Pipeline) error {
	return func(p *Pipeline) error {
		for range n {
			p.Incr("k")
		}
		return nil
	}
}

func splitDels(p *Pipeline) error {
	for range 30 {
		p.Del("{a}1", "{a}2", "b")
	}
	return nil
}

// scriptedCluster runs f with the client of a cluster of one scripted master, in a bubble. dial may
// delay or fail each connection attempt. The master answers no data command.
func scriptedCluster(t *testing.T, dial func(context.Context) error, f func(t *testing.T, c *Client, s *scripted.Server)) {
	clusterAnswering(t, func(scripted.Request) scripted.Action { return scripted.Action{Stall: true} }, dial, f)
}

// clusterAnswering is like scriptedCluster, but the function data decides how the master answers
// data commands.
func clusterAnswering(t *testing.T, data func(scripted.Request) scripted.Action, dial func(context.Context) error, f func(t *testing.T, c *Client, s *scripted.Server)) {
	synctest.Test(t, func(t *testing.T) {
		const slots = "*1\r\n*3\r\n:0\r\n:16383\r\n*3\r\n$4\r\nnode\r\n:1\r\n$2\r\nid\r\n"
		answer := func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
			switch strings.Join(req.Args, " ") {
			case "CLUSTER SLOTS":
				return scripted.Action{Reply: []byte(slots)}
			case "CLUSTER MYID":
				return scripted.Action{Reply: []byte("$2\r\nid\r\n")}
			case "ROLE":
				return scripted.Action{Reply: []byte("*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n")}
			}
			if req.Handshake {
				return scripted.Action{}
			}
			return data(req)
		}
		server, network := scripted.New(scripted.Options{Script: answer, OnHandshake: answer}), &memnet.Network{}
		l, err := network.Listen("node:1")
		require.NoError(t, err)
		server.Serve(l)
		defer server.Close()
		c, err := NewCluster(Options{Addr: "node:1", CacheBytes: 1 << 20, CancelWait: -1, DialFunc: func(ctx context.Context, kind, addr string) (net.Conn, error) {
			if err := dial(ctx); err != nil {
				return nil, err
			}
			return network.Dial(ctx, kind, addr)
		}})
		require.NoError(t, err)
		defer func() { _ = c.Close(); <-c.Done() }()
		f(t, c, server)
	})
}

func TestTimeoutBoundsTheWholeCall(t *testing.T) {
	const timeout = 100 * time.Millisecond
	for situation, tc := range map[string]struct {
		dialTime time.Duration
		warm     bool
	}{
		"no slot map":      {dialTime: time.Hour},
		"a late slot map":  {dialTime: 30 * time.Millisecond},
		"a master is mute": {warm: true},
	} {
		for path, call := range limitedCalls {
			// Skip the long pipeline on a new client: it is slow to build, and would only wait for
			// the slot map like the other calls.
			if path == "long pipeline" && !tc.warm {
				continue
			}
			t.Run(situation+"/"+path, func(t *testing.T) {
				dial := func(ctx context.Context) error {
					select {
					case <-ctx.Done():
					case <-time.After(tc.dialTime):
					}
					return ctx.Err()
				}
				scriptedCluster(t, dial, func(t *testing.T, c *Client, _ *scripted.Server) {
					if tc.warm {
						require.NoError(t, c.Ping(bg))
					}
					began := time.Now()
					err := call(c, CallOptions{Timeout: timeout})
					require.LessOrEqual(t, time.Since(began), timeout+10*time.Millisecond)
					if path != "one master" {
						require.ErrorIs(t, err, fdengine.ErrTimeout)
					}
				})
			})
		}
	}
}

func TestFailFastDoesNotWaitForTheSlotMap(t *testing.T) {
	for path, call := range limitedCalls {
		t.Run(path, func(t *testing.T) {
			scriptedCluster(t, func(context.Context) error { return syscall.ECONNREFUSED }, func(t *testing.T, c *Client, _ *scripted.Server) {
				began := time.Now()
				err := call(c, CallOptions{FailFast: true})
				require.Less(t, time.Since(began), time.Second)
				require.Equal(t, fdengine.NotSent, fdengine.FateOf(err), "%v", err)
			})
		})
	}
}

func TestPipelineOfSplitCommandsWaitsOutOneOutage(t *testing.T) {
	var down atomic.Bool
	dial := func(context.Context) error {
		if down.Load() {
			return syscall.ECONNREFUSED
		}
		return nil
	}
	scriptedCluster(t, dial, func(t *testing.T, c *Client, s *scripted.Server) {
		require.NoError(t, c.Ping(bg))
		down.Store(true)
		s.CloseConns()
		synctest.Wait()
		began := time.Now()
		require.ErrorIs(t, c.Pipelined(bg, splitDels), fdengine.ErrUnavailable)
		require.Less(t, time.Since(began), 35*time.Second)
	})
}

// A multi-key command in a pipeline is split after a slow TRYAGAIN reply. The time spent waiting
// for that reply must not count as an outage, which would prevent a later retry.
func TestSlowPipelineStillRetriesAfterADividedPart(t *testing.T) {
	for name, replies := range map[string][]string{
		"in the first attempt": {":1", "-TRYAGAIN", ":1", "-CLUSTERDOWN"},
		"in a resend":          {"-BUSY", "-BUSY", ":1", ":1", "-TRYAGAIN", "-CLUSTERDOWN"},
	} {
		t.Run(name, func(t *testing.T) {
			var arrivals atomic.Int32
			data := func(req scripted.Request) scripted.Action {
				a := scripted.Action{Reply: []byte(":1\r\n")}
				if req.Verb() == "PING" {
					return scripted.Action{}
				}
				if n := int(arrivals.Add(1)); n <= len(replies) {
					a.Reply, a.Delay = []byte(replies[n-1]+"\r\n"), 2*time.Second
				}
				return a
			}
			clusterAnswering(t, data, func(context.Context) error { return nil }, func(t *testing.T, c *Client, _ *scripted.Server) {
				p := c.Pipeline()
				p.IncrBy("{a}1", 1)
				deleted := p.Del("{a}1", "{a}2", "b")
				require.NoError(t, p.Exec(bg))
				require.EqualValues(t, 3, deleted.Val())
			})
		})
	}
}

func TestADividedPartKeepsItsDoubt(t *testing.T) {
	var arrivals atomic.Int32
	data := func(req scripted.Request) scripted.Action {
		switch {
		case req.Verb() == "PING":
			return scripted.Action{}
		case len(req.Args) == 2:
			return scripted.Refuse("NOPERM no access to this key")
		case arrivals.Add(1) == 1:
			return scripted.DropAfter()
		}
		return scripted.Refuse("TRYAGAIN")
	}
	clusterAnswering(t, data, func(context.Context) error { return nil }, func(t *testing.T, c *Client, _ *scripted.Server) {
		_, err := c.MGet(bg, "b", "{a}1", "{a}2")
		require.ErrorIs(t, err, ErrIncomplete)
		requireFate(t, fdengine.MaybeExecuted, err)
	})
}

// Each call needs several round trips, and each of those takes most of the timeout. The timeout
// must cover them all, and not restart at each one.
func TestTimeoutSpansTheStepsOfACall(t *testing.T) {
	slow := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		a := scripted.Action{Delay: 80 * time.Millisecond}
		switch req.Verb() {
		case "HSCAN":
			a.Reply = []byte("*2\r\n$1\r\n7\r\n*0\r\n")
		case "INCR":
			a.Reply = []byte(":1\r\n")
		case "HPEXPIRE":
			a.Refuse = "ERR unknown command"
		}
		return a
	}}
	for _, path := range []string{"hash scan", "pipeline on a stream", "scan on a stream", "older command on a stream"} {
		bubble(t, slow, Options{}, func(t *testing.T, r *rig) {
			began := time.Now()
			require.ErrorIs(t, limitedCalls[path](r.Client, CallOptions{Timeout: 100 * time.Millisecond}), fdengine.ErrTimeout, path)
			require.LessOrEqual(t, time.Since(began), 110*time.Millisecond, path)
		})
	}
}

// Before a new client sends a hash field expiry command in a pipeline, it connects to learn whether
// the server has that command. The timeout must include this wait.
func TestTimeoutSpansTheFirstDialOfAFieldExpiry(t *testing.T) {
	mute := func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Verb() == "PING" {
			return scripted.Action{Delay: 30 * time.Millisecond}
		}
		return scripted.Action{Stall: true}
	}
	for _, path := range []string{"pipeline with field expiry", "transaction with field expiry"} {
		for _, timeout := range []time.Duration{20 * time.Millisecond, 100 * time.Millisecond} {
			bubble(t, scripted.Options{Script: mute}, Options{}, func(t *testing.T, r *rig) {
				began := time.Now()
				require.ErrorIs(t, limitedCalls[path](r.Client, CallOptions{Timeout: timeout}), fdengine.ErrTimeout, path)
				require.LessOrEqual(t, time.Since(began), timeout+10*time.Millisecond, path)
			})
		}
	}
}

func TestCachedReadThatJoinsAnotherKeepsItsTimeout(t *testing.T) {
	scriptedCluster(t, func(context.Context) error { return nil }, func(t *testing.T, c *Client, _ *scripted.Server) {
		require.NoError(t, c.Ping(bg))
		leader := make(chan error)
		go func() { leader <- limitedCalls["cached"](c, CallOptions{Timeout: 80 * time.Millisecond}) }()
		synctest.Wait()
		began, read := time.Now(), Get("k").WithTimeout(100*time.Millisecond)
		require.ErrorIs(t, c.Cached(time.Minute).Do(bg, read), fdengine.ErrTimeout)
		require.InDelta(t, 105, time.Since(began).Milliseconds(), 5, "the leader's timeout is not its own")
		require.Equal(t, 100*time.Millisecond, read.Spec().Timeout)
		require.ErrorIs(t, <-leader, fdengine.ErrTimeout)
	})
}
