package redis

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// posingAs returns the options of a server with the given name and version, which skips empty lines. It
// takes a second to echo "slow", and sends no reply to "lost".
func posingAs(server, version string) scripted.Options {
	o := scripted.Options{Handshake: scripted.DefaultHandshake(), Transactions: true}
	o.Handshake["HELLO"] = string(scripted.AppendRequest(nil, "server", server, "version", version))
	o.OnEmptyLine = func(*scripted.ServerConn) {}
	o.Script = func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		return map[string]scripted.Action{"slow": scripted.Delay(time.Second), "lost": {NoReply: true}}[req.Token()]
	}
	return o
}

// pauseBetweenReplies sends two commands whose replies are a second apart, which is worth one wake-up.
func (r *rig) pauseBetweenReplies(t *testing.T) {
	t.Helper()
	cmds := []*Cmd{Echo("slow").FailFast(), Echo("slow").FailFast()}
	require.Equal(t, make([]error, 2), submitAll(t, r, cmds))
	for _, cmd := range cmds {
		require.Contains(t, string(cmd.reply), "slow")
	}
}

// proofAndWakeUp is the number of empty lines that pauseBetweenReplies causes on a new connection.
const proofAndWakeUp = 2

func TestOnlyServersThatStallAreWoken(t *testing.T) {
	for want, servers := range map[int][]string{
		proofAndWakeUp: {"valkey 9.0.0", "valkey 9.0.5", "valkey 9.1.0", "valkey 9.1.1"},
		0:              {"valkey 8.1.1", "valkey 9.0.6", "valkey 9.0.10", "valkey 9.1.2", "valkey 9.1.11", "valkey 9.10.0", "redis 9.0.0"},
	} {
		for _, name := range servers {
			for _, protocol := range []int{2, 3} {
				var lines atomic.Int32
				product, version, _ := strings.Cut(name, " ")
				server := posingAs(product, version)
				server.OnEmptyLine = func(*scripted.ServerConn) { lines.Add(1) }
				bubble(t, server, Options{Protocol: protocol}, func(t *testing.T, r *rig) {
					r.pauseBetweenReplies(t)
					lent, err := r.Lend(bg) // it gets no wake-ups, and so needs no proof
					require.NoError(t, err)
					lent.Close()
					require.EqualValues(t, want, lines.Load(), "%v, RESP%d", name, protocol)
				})
			}
		}
	}
}

func TestWakeUpDoesNotReplaceALostReply(t *testing.T) {
	bubble(t, posingAs("valkey", "9.0.3"), Options{}, func(t *testing.T, r *rig) {
		errs := submitAll(t, r, []*Cmd{Echo("slow"), NewCmd("LPOP", "lost")})
		require.NoError(t, errs[0])
		require.ErrorIs(t, errs[1], os.ErrDeadlineExceeded)
	})
}

// The address first leads to the server, then to a proxy that does not skip empty lines, and then to the
// server again.
func TestEachConnectionProvesThatEmptyLinesAreSkipped(t *testing.T) {
	for name, proxy := range map[string]struct {
		atEmptyLine func(*scripted.ServerConn)
		proofs      int
	}{
		"refuses": {func(c *scripted.ServerConn) { c.Push([]byte("-ERR empty command\r\n")) }, 1},
		"answers": {func(c *scripted.ServerConn) { c.Push([]byte("+OK\r\n")) }, 1},
		"closes":  {(*scripted.ServerConn).Close, 2},
		"hangs":   {func(c *scripted.ServerConn) { <-c.Done() }, 2},
	} {
		t.Run(name, func(t *testing.T) {
			var proxied atomic.Bool
			var lines atomic.Int32
			server := posingAs("valkey", "9.0.3")
			server.OnEmptyLine = func(c *scripted.ServerConn) {
				lines.Add(1)
				if proxied.Load() {
					proxy.atEmptyLine(c)
				}
			}
			bubble(t, server, Options{Protocol: 2, DialTimeout: 100 * time.Millisecond}, func(t *testing.T, r *rig) {
				linesAfter := func(d time.Duration) int {
					r.server.CloseConns()
					time.Sleep(d)
					r.pauseBetweenReplies(t)
					require.Equal(t, "valkey 9.0.3", r.node.pool.conn.Load().ServerVersion)
					return int(lines.Swap(0))
				}
				require.Equal(t, proofAndWakeUp, linesAfter(0))
				proxied.Store(true)
				require.Equal(t, proxy.proofs, linesAfter(time.Second))
				proxied.Store(false)
				require.Zero(t, linesAfter(59*time.Minute))
				require.Equal(t, proofAndWakeUp, linesAfter(time.Minute))
			})
		})
	}
}

func TestSingleCutsInProofsKeepTheWakeUps(t *testing.T) {
	var lines atomic.Int32
	server := posingAs("valkey", "9.0.3")
	server.OnEmptyLine = func(c *scripted.ServerConn) {
		if c.Index()%2 == 0 {
			c.Close()
		} else {
			lines.Add(1)
		}
	}
	bubble(t, server, Options{}, func(t *testing.T, r *rig) {
		for range 3 {
			r.pauseBetweenReplies(t)
			require.EqualValues(t, proofAndWakeUp, lines.Swap(0))
			r.server.CloseConns()
			time.Sleep(time.Second)
		}
	})
}

func TestRESP2ConnectsWhateverAProxyDoesAtHello(t *testing.T) {
	for name, action := range map[string]scripted.Action{
		"refuses":            scripted.Refuse("NOAUTH not here"),
		"refuses and closes": {Reply: []byte("-ERR unknown command\r\n"), Close: true},
		"closes":             scripted.DropBefore(),
		"resets":             {DropBefore: true, Reset: true},
		"is silent":          {NoReply: true},
	} {
		t.Run(name, func(t *testing.T) {
			server := posingAs("", "")
			server.OnHandshake = func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
				return map[string]scripted.Action{"HELLO": action}[req.Verb()]
			}
			bubble(t, server, Options{Protocol: 2}, func(t *testing.T, r *rig) {
				do(t, r.Client, Incr("n").FailFast())
				require.False(t, r.core.dial.Handshake.Peer.Bare())
				require.Zero(t, r.core.dial.Handshake.Peer.Stats().Downgrades)
				require.LessOrEqual(t, r.server.Conns(), 3)
			})
		})
	}
}

// closesAtHello is a connection to a proxy that disconnects at HELLO without answering earlier commands.
type closesAtHello struct{ net.Conn }

func (c closesAtHello) Write(b []byte) (int, error) {
	if strings.Contains(string(b), "HELLO") {
		return len(b), c.Close()
	}
	return c.Conn.Write(b)
}

func TestRESP2FindsItsPrimaryThroughAProxyThatClosesAtHello(t *testing.T) {
	t.Parallel()
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		return closesAtHello{c}, err
	}
	c, err := New(Options{Addrs: []string{standaloneServer(t).Addr()}, Protocol: 2, DialFunc: dial})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	do(t, c, Incr("n").FailFast())
}

func TestLargePipelineSurvivesAWritePause(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	for _, protocol := range []int{2, 3} {
		c := connect(t, Options{Addr: s.Addr(), Protocol: protocol})
		require.NoError(t, c.Ping(bg))
		for i, p := range []*Pipeline{c.Pipeline(), c.TxPipeline()} {
			key := fmt.Sprint("jobs", protocol, i)
			for range 64 {
				p.RPush(key, strings.Repeat("x", 4000))
			}
			s.Text("CLIENT", "PAUSE", "200", "WRITE")
			require.NoError(t, p.Exec(bg))
			require.Equal(t, 64, s.Int("LLEN", key))
		}
	}
}

// stallsAtWait is a connection on which the job "stalled" arrives together with the start of its WAIT.
// The server sees the rest only with the next write.
type stallsAtWait struct {
	net.Conn
	unseen []byte
}

func (c *stallsAtWait) Write(b []byte) (int, error) {
	c.unseen = append(c.unseen, b...)
	n := len(c.unseen)
	if bytes.Contains(c.unseen, []byte("stalled")) {
		n = max(bytes.LastIndex(c.unseen, []byte("WAIT\r\n")), 0)
	}
	_, err := c.Conn.Write(c.unseen[:n])
	c.unseen = c.unseen[n:]
	return len(b), err
}

func TestPartlyReadWaitGetsAWakeUp(t *testing.T) {
	t.Parallel()
	primary, _ := testserver.StartReplicated(t)
	var dials atomic.Int32
	c, err := New(Options{
		Addr: primary.Addr(),
		DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(ctx, network, addr)
			return &stallsAtWait{Conn: c}, err
		},
		OnConnect: func(_ context.Context, c *Conn) error {
			dials.Add(1)
			c.conn.ServerVersion = "valkey 9.0.3"
			return nil
		},
	})
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	p, err := NewListProducer(c, ProducerOptions{Key: "jobs", Replicas: 1})
	require.NoError(t, err)
	require.NoError(t, p.Push(bg, "first"))
	before := dials.Load()
	require.NoError(t, p.Push(bg, "stalled"))
	require.Equal(t, before, dials.Load())
	require.Equal(t, 2, primary.Int("LLEN", "jobs"))
}
