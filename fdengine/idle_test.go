package fdengine_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// pings returns the number of PINGs received on connection i, excluding the handshake's.
func (r *rig) pings(i int) (n int) {
	for _, req := range r.server.Requests(i) {
		if req.Verb() == "PING" {
			n++
		}
	}
	return n - 1
}

func TestIdleEngineDoesNotDial(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		pass(5 * time.Minute)
		require.Zero(t, r.leaser.Counts().Leases)
		select {
		case <-r.Ready():
			t.Fatal("ready without a connection")
		default:
		}
		require.NoError(t, r.Ping(bg))
		<-r.Ready()
		require.Equal(t, 1, r.leaser.Counts().Leases)
	})
}

func TestIdleConnIsReplacedOnDemand(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("a")))
		r.server.CloseConns()
		synctest.Wait() // the reader is blocked in Read, so it detects the close at once
		require.Equal(t, 1, r.leaser.Counts().Removes)
		require.Equal(t, uint64(1), r.Stats().Cuts)
		pass(5 * time.Minute)
		require.Equal(t, 1, r.leaser.Counts().Leases)
		require.NoError(t, r.Do(bg, scripted.Echo("b")), "NoRetry, on a fresh connection")
		require.Equal(t, 1, r.server.Executions("b"))
	})
}

func TestIdlePingDetectsSilentPeer(t *testing.T) {
	o := fdengine.Options{PingEvery: time.Second, ReadTimeout: time.Second}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("a")))
		pass(10500 * time.Millisecond)
		require.InDelta(t, 10, r.pings(0), 2)
		require.Equal(t, uint64(1), r.Stats().Accepted, "a ping is nobody's command")
		require.Zero(t, r.Stats().InFlightCommands)
		r.conn(0).Freeze()
		pass(2500 * time.Millisecond)
		require.Equal(t, uint64(1), r.Stats().Cuts)
		require.Equal(t, 1, r.leaser.Counts().Leases, "no dial for a ping")
		start := time.Now()
		require.NoError(t, r.Do(bg, scripted.Echo("b")))
		require.Less(t, time.Since(start), 100*time.Millisecond)
	})
}

func TestNoPingWhileCommandIsInFlight(t *testing.T) {
	o := fdengine.Options{PingEvery: 100 * time.Millisecond, ReadTimeout: 5 * time.Second}
	s := script{"slow": always(scripted.Delay(4 * time.Second))}
	bubble(t, setup{Server: s.options(), Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("slow")))
		require.Zero(t, r.pings(0))
		require.Zero(t, r.Stats().Cuts)
	})
}

// Idle pings must not count as use of the connection, or IdleRelease would never expire.
func TestIdleReleaseIgnoresPings(t *testing.T) {
	o := fdengine.Options{PingEvery: 10 * time.Second, IdleRelease: time.Minute}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("a")))
		pass(55 * time.Second)
		require.Zero(t, r.leaser.Counts().Puts)
		require.NotZero(t, r.pings(0))
		pass(10 * time.Second)
		require.Equal(t, 1, r.leaser.Counts().Puts)
		require.Zero(t, r.leaser.Counts().Removes)
		require.NoError(t, r.Do(bg, scripted.Echo("b")))
		require.Equal(t, 1, r.server.Conns(), "the same connection, leased again")
		pass(30 * time.Second)
		require.NoError(t, r.Do(bg, scripted.Echo("c")), "use puts it off")
		pass(45 * time.Second)
		require.Equal(t, 1, r.leaser.Counts().Puts)
	})
}

func TestMaxHoldRecyclesConnUnderLoad(t *testing.T) {
	s := scripted.Options{Script: func(*scripted.ServerConn, scripted.Request) scripted.Action {
		return scripted.Delay(9 * time.Millisecond)
	}}
	bubble(t, setup{Server: s, Engine: fdengine.Options{MaxHold: time.Second, Window: 8}}, func(t *testing.T, r *rig) {
		st, o := r.Stream(), &outcomes{}
		cs := echoes("s", 500, carry.NoRetry)
		submitAll(t, st, o, cs...)
		require.NoError(t, st.Flush(bg))
		ok(t, o, cs...)
		require.Equal(t, tokens(cs), r.server.Order())
		counts := r.leaser.Counts()
		require.InDelta(t, 4, counts.Puts, 1)
		require.Zero(t, counts.Removes)
	})
}

func TestMaxHoldKeepsIdleConn(t *testing.T) {
	for _, ping := range []time.Duration{-1, time.Second} { // pings must not trigger recycling
		bubble(t, setup{Engine: fdengine.Options{MaxHold: time.Second, PingEvery: ping}}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Do(bg, scripted.Echo("a")))
			pass(10 * time.Minute)
			require.Equal(t, 1, r.leaser.Counts().Leases)
			require.Zero(t, r.leaser.Counts().Puts)
			require.NoError(t, r.Do(bg, scripted.Echo("b")))
			require.Equal(t, 2, r.leaser.Counts().Leases)
		})
	}
}

var errDown = errors.New("down")

// The sweeper sends the idle ping and also enforces timeouts. It must therefore survive a ping
// command that calls Goexit, and must not call the Gate, which may block.
func TestFaultyIdlePingDoesNotStopTimeouts(t *testing.T) {
	forever := make(chan struct{})
	gated := 0
	for name, o := range map[string]fdengine.Options{
		"goexit": {Ping: func() fdengine.Command { return exitingCmd{} }},
		"gate": {Ping: scripted.Ping, Gate: func(_ context.Context, cmd fdengine.Command) error {
			if _, user := cmd.(*scripted.Cmd); !user {
				gated++
				<-forever
			}
			return nil
		}},
	} {
		o.PingEvery = time.Second
		bubble(t, setup{Engine: o, Server: script{"slow": always(scripted.Delay(4 * time.Second))}.options()}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Do(bg, scripted.Echo("a")))
			pass(10 * time.Second)
			slow := scripted.Echo("slow")
			slow.Traits.Timeout = time.Second
			require.InDelta(t, 1, took(func() { failsAs(t, r.Do(bg, slow), carry.MaybeExecuted, fdengine.ErrTimeout) }).Seconds(), 0.1, name)
		})
	}
	require.Zero(t, gated, "a ping is nobody's command")
}

// exitingCmd is a command whose AppendRequest calls runtime.Goexit.
type exitingCmd struct{}

func (exitingCmd) AppendRequest([]byte) ([]byte, error) { runtime.Goexit(); return nil, nil }
func (exitingCmd) DecodeReply(fdengine.Reply) error     { return nil }

// IdleRelease returns only a connection that is idle, however long a command takes.
func TestIdleReleaseWaitsForASlowCommand(t *testing.T) {
	o := setup{Server: script{"slow": always(scripted.Delay(time.Minute))}.options()}
	o.Engine = fdengine.Options{ReadTimeout: -1, IdleRelease: 30 * time.Second}
	bubble(t, o, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("slow")))
		require.Zero(t, r.leaser.Counts().Removes)
	})
}

// A panic in the factory of a keepalive ping is logged once, and not again as a failed ping.
func TestPanicInAnIdlePingIsLoggedOnce(t *testing.T) {
	var log bytes.Buffer
	o := fdengine.Options{Logger: pool.NewLogger(slog.New(slog.NewTextHandler(&log, nil))), Ping: func() fdengine.Command { panic("bug") }}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("c")))
		pass(40 * time.Second)
		require.Equal(t, 1, strings.Count(log.String(), "user code failed"))
	})
}
