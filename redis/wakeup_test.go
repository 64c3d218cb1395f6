package redis

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// posingAs returns the options of a server with the given name and version. It takes a second to echo
// "slow", never answers "never", and closes the connection a second after "drop".
func posingAs(server, version string) scripted.Options {
	o := scripted.Options{Handshake: scripted.DefaultHandshake(), Transactions: true}
	o.Handshake["HELLO"] = string(scripted.AppendRequest(nil, "server", server, "version", version))
	o.Script = func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		return map[string]scripted.Action{
			"slow": scripted.Delay(time.Second), "never": scripted.Stall(), "drop": {Delay: time.Second, DropAfter: true},
		}[req.Token()]
	}
	return o
}

// afterWarm returns the verbs that the first connection carried after its first ECHO.
func (r *rig) afterWarm() string {
	var all []string
	for _, args := range r.server.ConnLog(0) {
		all = append(all, args[0])
	}
	_, rest, _ := strings.Cut(strings.Join(all, " "), "ECHO ")
	return rest
}

func TestOnlyServersThatStallAreWoken(t *testing.T) {
	for server, want := range map[[2]string]string{
		{"valkey", "9.0.3"}: "ECHO PING", {"valkey", "9.1.0"}: "ECHO PING",
		{"valkey", "8.1.4"}: "ECHO", {"valkey", "9.10.0"}: "ECHO", {"redis", "9.0.0"}: "ECHO",
	} {
		for _, protocol := range []int{2, 3} {
			bubble(t, posingAs(server[0], server[1]), Options{Protocol: protocol}, func(t *testing.T, r *rig) {
				do(t, r.Client, Echo("warm"))
				time.Sleep(time.Second)
				do(t, r.Client, Echo("slow"))
				time.Sleep(time.Second)
				require.Equal(t, want, r.afterWarm(), "%v, RESP%d", server, protocol)
				require.EqualValues(t, 2, r.Stats().Engine.Replies)
			})
		}
	}
}

func TestWakeUpPassesAFullWindowAlone(t *testing.T) {
	bubble(t, posingAs("valkey", "9.1.0"), Options{Engine: fdengine.Options{Window: 1}}, func(t *testing.T, r *rig) {
		do(t, r.Client, Echo("warm"))
		last := Echo("last")
		require.Equal(t, make([]error, 2), submitAll(t, r, []*Cmd{Echo("slow"), last}))
		require.Equal(t, "ECHO PING ECHO", r.afterWarm())
		require.Contains(t, string(last.reply), "last")
	})
}

// twoSlow is a command of two requests.
type twoSlow struct{}

func (twoSlow) Spec() fdengine.Spec              { return fdengine.Spec{Frames: 2} }
func (twoSlow) DecodeReply(fdengine.Reply) error { return nil }

func (twoSlow) AppendRequest(dst []byte) ([]byte, error) {
	return scripted.AppendRequest(scripted.AppendRequest(dst, "ECHO", "slow"), "ECHO", "slow"), nil
}

func TestEachFrameArmsAWakeUpAlsoInADrain(t *testing.T) {
	bubble(t, posingAs("valkey", "9.1.0"), Options{}, func(t *testing.T, r *rig) {
		do(t, r.Client, Echo("warm"))
		time.AfterFunc(time.Millisecond, func() { _, _ = r.Shutdown(bg) })
		require.NoError(t, r.Do(bg, twoSlow{}))
		require.Equal(t, "ECHO ECHO PING PING", r.afterWarm())
	})
}

func TestReplyToAWakeUpCountsForNothing(t *testing.T) {
	for _, refusal := range []string{"", "NOPERM no", "LOADING soon", "ERR Protocol error"} {
		var warm atomic.Bool
		server := posingAs("valkey", "9.1.0")
		server.OnHandshake = func(*scripted.ServerConn, scripted.Request) (a scripted.Action) {
			if warm.Load() {
				a = scripted.Action{Delay: time.Second, Refuse: refusal}
			}
			return a
		}
		bubble(t, server, Options{}, func(t *testing.T, r *rig) {
			do(t, r.Client, Echo("warm"))
			warm.Store(true)
			do(t, r.Client, Echo("slow"))
			began := time.Now()
			require.ErrorIs(t, r.Do(bg, Incr("never")), os.ErrDeadlineExceeded)
			require.InDelta(t, 5, time.Since(began).Seconds(), 0.01)
			require.Zero(t, r.Stats().Engine.Retired)
		})
	}
}

// requireEchoes sends each word with ECHO, and requires that it comes back.
func (r *rig) requireEchoes(t *testing.T, words ...string) {
	t.Helper()
	for _, want := range words {
		got, err := r.Echo(bg, want)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}

// If the server drops a reply, the command must not get the reply to the wake-up behind it.
func TestWakeUpDoesNotReplaceALostReply(t *testing.T) {
	server := posingAs("valkey", "9.1.0")
	server.Script = onceAt("lost", scripted.Action{NoReply: true})
	server.OnHandshake = func(_ *scripted.ServerConn, req scripted.Request) (a scripted.Action) {
		if req.Verb() == "PING" && len(req.Args) == 2 {
			a.Reply = scripted.AppendBulk(nil, req.Args[1])
		}
		return a
	}
	bubble(t, server, Options{}, func(t *testing.T, r *rig) {
		r.requireEchoes(t, "warm", "lost", "next")
		require.Equal(t, 2, r.server.Conns())
	})
}

// A pipeline takes several plain replies in one step, and the wake-up's must not be among them.
func TestWakeUpDoesNotReplaceAPipelinesReply(t *testing.T) {
	var woken atomic.Bool
	server := posingAs("valkey", "9.1.0")
	server.Script = func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		return scripted.Action{NoReply: !woken.Load() && req.Token() != "a"}
	}
	server.OnHandshake = func(_ *scripted.ServerConn, req scripted.Request) (a scripted.Action) {
		if req.Verb() == "PING" && len(req.Args) == 2 {
			woken.Store(true)
			a.Reply = scripted.AppendBulk(scripted.AppendBulk(nil, "b"), req.Args[1]) // the replies after b are lost
		}
		return a
	}
	bubble(t, server, Options{}, func(t *testing.T, r *rig) {
		do(t, r.Client, Echo("a"))
		p := r.Pipeline()
		p.Get("a")
		p.Get("b")
		third := p.Get("c")
		p.Get("d")
		require.NoError(t, p.Exec(bg))
		require.Equal(t, "c", third.Val())
		require.Equal(t, 2, r.server.Conns())
	})
}

// A surplus frame passes for the wake-up's reply, and the real one must not reach the next command.
func TestWakeUpDoesNotHideASurplusReply(t *testing.T) {
	server := posingAs("valkey", "9.1.0")
	server.Script = onceAt("twice", scripted.Action{Delay: time.Second, Surplus: []byte("+twice\r\n")})
	server.OnHandshake = func(_ *scripted.ServerConn, req scripted.Request) (a scripted.Action) {
		if req.Verb() == "PING" && len(req.Args) == 2 {
			a = scripted.Action{Delay: 10 * time.Millisecond, Reply: scripted.AppendBulk(nil, req.Args[1])}
		}
		return a
	}
	bubble(t, server, Options{}, func(t *testing.T, r *rig) {
		r.requireEchoes(t, "warm", "twice", "next")
		require.Equal(t, 2, r.server.Conns())
	})
}

func TestDeniedWakeUpDoesNotReplaceALostReply(t *testing.T) {
	server := posingAs("valkey", "9.1.0")
	server.Script = onceAt("lost", scripted.Action{NoReply: true})
	server.OnHandshake = func(_ *scripted.ServerConn, req scripted.Request) (a scripted.Action) {
		if req.Verb() == "PING" {
			a.Reply = []byte("-NOPERM User app has no permissions to run the 'ping' command\r\n")
		}
		return a
	}
	bubble(t, server, Options{}, func(t *testing.T, r *rig) {
		r.requireEchoes(t, "warm", "lost", "next")
		// A caller's own PING gets the refusal, and the connection stays.
		require.ErrorContains(t, r.Do(bg, Ping()), "NOPERM")
		require.ErrorContains(t, r.DoBatch(bg, []*Cmd{Echo("a"), Echo("b"), Ping(), Echo("c")}, make([]error, 4)), "NOPERM")
		require.Equal(t, 2, r.server.Conns())
	})
}

func TestWakeUpIsNotReplayed(t *testing.T) {
	bubble(t, posingAs("valkey", "9.1.0"), Options{}, func(t *testing.T, r *rig) {
		do(t, r.Client, Echo("warm"))
		errs := submitAll(t, r, []*Cmd{Incr("drop"), Echo("again")})
		requireMaybe(t, errs[0])
		require.NoError(t, errs[1])
		require.Equal(t, "INCR ECHO PING", r.afterWarm())
		require.EqualValues(t, 1, r.Stats().Engine.Replays)
		require.Zero(t, r.Stats().Engine.QueueCommands)
	})
}

// A connection that still owes the reply to a wake-up must not be leased again.
func TestUnansweredWakeUpEndsItsConnection(t *testing.T) {
	var warm atomic.Bool
	server := posingAs("valkey", "9.1.0")
	server.OnHandshake = func(c *scripted.ServerConn, _ scripted.Request) (a scripted.Action) {
		a.Stall = warm.Load() && c.Index() == 0
		return a
	}
	bubble(t, server, Options{Engine: fdengine.Options{IdleRelease: 30 * time.Second, PingEvery: -1}}, func(t *testing.T, r *rig) {
		do(t, r.Client, Echo("warm"))
		warm.Store(true)
		do(t, r.Client, Echo("slow"))
		time.Sleep(31 * time.Second)
		do(t, r.Client, Echo("next"))
		require.Equal(t, "ECHO PING", r.afterWarm())
		require.Zero(t, r.Stats().Engine.Cuts)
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
