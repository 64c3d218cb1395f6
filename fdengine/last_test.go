package fdengine_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// closingProtocol treats a reply with the text "bye" as the last of its connection.
type closingProtocol struct{ scripted.Protocol }

func newClosingProtocol() fdengine.Protocol { return new(closingProtocol) }

func (p *closingProtocol) Next(buf []byte) (n, need int, kind fdengine.Kind, err error) {
	n, need, kind, err = p.Protocol.Next(buf)
	if kind == fdengine.KindReply && bytes.Contains(buf[:n], []byte("bye")) {
		kind = fdengine.KindRefusal
	}
	return n, need, kind, err
}

func (p *closingProtocol) Verdict(frame []byte, maybe bool) fdengine.Verdict {
	v := p.Protocol.Verdict(frame, maybe)
	v.Last = bytes.Contains(frame, []byte("bye"))
	return v
}

// closesAfter returns a server that closes each connection after n(connection) requests, and says so.
func closesAfter(n func(conn int) int) scripted.Options {
	var mu sync.Mutex
	left := map[*scripted.ServerConn]int{}
	return scripted.Options{Script: func(c *scripted.ServerConn, _ scripted.Request) scripted.Action {
		mu.Lock()
		defer mu.Unlock()
		if _, known := left[c]; !known {
			left[c] = n(len(left))
		}
		left[c]--
		if left[c] > 0 {
			return scripted.Action{}
		}
		return scripted.Action{Reply: []byte("+bye\r\n"), Close: true}
	}}
}

// The commands behind a last reply run once and in order, without a budget, and the sends stay linear.
func TestLastReplyResendsTheRest(t *testing.T) {
	const n = 2000
	limits := map[string]func(int) int{
		"1": func(int) int { return 1 }, "7": func(int) int { return 7 }, "300": func(int) int { return 300 },
		"varying": func(conn int) int { return []int{50, 1, 9}[conn%3] },
	}
	for name, limit := range limits {
		for _, how := range []string{"Stream", "DoBatch"} {
			t.Run(name+" "+how, func(t *testing.T) {
				o := fdengine.Options{Protocol: newClosingProtocol, Budget: -1}
				bubble(t, setup{Server: closesAfter(limit), Engine: o}, func(t *testing.T, r *rig) {
					cs := echoes("c", n, carry.NoRetry)
					if how == "Stream" {
						s := r.Stream()
						submitAll(t, s, &outcomes{}, cs...)
						require.NoError(t, s.Flush(bg))
					} else {
						var cmds []fdengine.Command
						for _, c := range cs {
							cmds = append(cmds, c)
						}
						require.NoError(t, r.DoBatch(bg, cmds, make([]error, n)))
					}
					require.Equal(t, tokens(cs), r.server.Order())
					// The first connection wastes up to n sends, and each later one up to its own replies
					// or those of the one before.
					require.LessOrEqual(t, r.Stats().Sent, uint64(4*n))
					require.Zero(t, r.Stats().Outage)
				})
			})
		}
	}
}

// A socket that is closed with unread requests is reset, which may fail a write before the last
// reply is read.
func TestLastReplyOverTCP(t *testing.T) {
	s := scripted.New(closesAfter(func(int) int { return 50 }))
	defer s.Close()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s.Serve(l)
	p, err := pool.New(pool.Options{Addr: l.Addr().String()})
	require.NoError(t, err)
	defer p.Close()
	e, err := fdengine.New(fdengine.Options{Protocol: newClosingProtocol, Leaser: p})
	require.NoError(t, err)
	defer e.Close()
	var wg sync.WaitGroup
	var failures atomic.Int32
	for i := range 32 {
		wg.Go(func() {
			for _, c := range echoes(itoa(i)+"-", tally.Count(30, 100), carry.NoRetry) {
				if e.Do(bg, c) != nil || s.Executions(c.Token) != 1 {
					failures.Add(1)
				}
			}
		})
	}
	wg.Wait()
	require.Zero(t, failures.Load())
}

func TestAlwaysLastEndsInAnOutage(t *testing.T) {
	s := scripted.Options{Script: func(*scripted.ServerConn, scripted.Request) scripted.Action {
		return scripted.Action{Refuse: "BUSY bye", Close: true}
	}}
	bubble(t, setup{Server: s, Engine: fdengine.Options{Protocol: newClosingProtocol, MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
		o, cs := &outcomes{}, echoes("c", 500, carry.NoRetry)
		submitAll(t, r, o, cs...)
		pass(time.Second + sweepSlack)
		for _, c := range cs {
			failed(t, o, c, carry.NotSent, fdengine.ErrUnavailable)
		}
		require.Less(t, r.net.Dials(), 30)
		require.Less(t, r.Stats().Sent, uint64(500+30))
	})
}

// Last counts only if the server bears it out, and a script cannot have forged it.
func TestLastReplyIsCheckedAgainstWhatFollows(t *testing.T) {
	bye := []byte("+bye\r\n")
	for name, tc := range map[string]struct {
		action          scripted.Action
		opaque, trusted bool
	}{
		"push follows":  {action: scripted.Action{Reply: bye, PushAfter: scripted.PushFrame("x"), Close: true}, trusted: true},
		"no close":      {action: scripted.Action{PushBefore: bye, Stall: true}, trusted: true},
		"reply follows": {action: scripted.Action{Reply: bye}},
		"reply begins":  {action: scripted.Action{Reply: bye, Surplus: []byte("+"), Close: true}},
		"opaque":        {action: scripted.Action{Reply: bye, Close: true}, opaque: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := script{"a": always(tc.action)}
			bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Protocol: newClosingProtocol}}, func(t *testing.T, r *rig) {
				o := &outcomes{}
				a := scripted.Echo("a")
				b := scripted.Echo("b")
				a.Traits.Opaque = tc.opaque
				r.together(func() { submitAll(t, r, o, a, b) })
				ctx, cancel := context.WithTimeout(bg, time.Second)
				defer cancel()
				require.NoError(t, r.Flush(ctx))
				pass(time.Millisecond)
				require.NoError(t, settledOf(t, o, a))
				require.LessOrEqual(t, r.server.Executions("b"), 1)
				if tc.trusted {
					ok(t, o, b)
				} else {
					failed(t, o, b, carry.MaybeExecuted)
				}
			})
		})
	}
}

func TestLastReplyEndsAnExchangesConnection(t *testing.T) {
	s := script{"a": always(scripted.Reply("+bye\r\n"))}
	bubble(t, setup{Server: s.options()}, func(t *testing.T, r *rig) {
		p, err := pool.New(pool.Options{Addr: "server", Network: "unix", DialFunc: r.net.Dial})
		require.NoError(t, err)
		defer p.Close()
		conn, err := p.Lease(bg)
		require.NoError(t, err)
		_, err = fdengine.Exchange(bg, conn, scripted.Echo("a"), fdengine.ExchangeOptions{Protocol: newClosingProtocol()})
		require.NoError(t, err)
		p.Put(conn)
		require.Zero(t, p.Stats().Open)
	})
}

// A server may reject a request for its size, and close, before the request has ended.
func TestEarlyLastReplyIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var servers sync.WaitGroup
		defer servers.Wait()
		conns, err := pool.New(pool.Options{Addr: "server:1", DialFunc: func(context.Context, string, string) (net.Conn, error) {
			client, server := net.Pipe()
			servers.Go(func() {
				defer server.Close()
				_, _ = io.ReadFull(server, make([]byte, 100))
				_, _ = io.WriteString(server, "-message too big, bye\r\n")
				time.Sleep(10 * time.Millisecond)
			})
			return client, nil
		}})
		require.NoError(t, err)
		defer conns.Close()
		e, err := fdengine.New(fdengine.Options{Leaser: conns, Protocol: newClosingProtocol})
		require.NoError(t, err)
		defer func() { _ = e.Close(); <-e.Done() }()

		require.ErrorContains(t, e.Do(bg, scripted.Echo(strings.Repeat("x", 2<<20))), "message too big")
	})
}
