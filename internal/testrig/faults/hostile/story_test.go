package hostile

import (
	"context"
	"crypto/tls"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

const (
	mib  = 1 << 20
	slop = 100 * time.Millisecond // tolerance for the engine's timer ticks and backoffs
)

// attack describes one server misbehavior, the expected outcome, and limits on time and memory.
type attack struct {
	welcome       func(v *conn, m *meter)               // replaces the handshake reply on the first connection
	evil          func(v *conn, reply string, m *meter) // replaces the reply to the second command (the victim) on the first connection
	within        time.Duration                         // limit on the virtual time until the victim completes
	heap          int64                                 // limit on heap growth in bytes; at least 4 MiB
	options       fdengine.Options
	dial          func(n int, client, server *memnet.Conn)
	secure        *tls.Config                   // the server's TLS configuration; nil for plaintext
	check         func(t *testing.T, err error) // checks the victim's error; nil if the victim must succeed
	othersSucceed bool                          // all commands other than the victim must succeed
	size          int                           // payload size of each command in bytes
}

// run pipelines four commands, of which the second triggers the misbehavior. It sends a fifth after
// they complete, and checks all outcomes and limits.
func (a attack) run(t *testing.T, k kit) {
	synctest.Test(t, func(t *testing.T) {
		submitted := make(chan struct{})
		var first *memnet.Conn
		network := &memnet.Network{OnDial: func(n int, client, server *memnet.Conn) error {
			<-submitted
			if n == 1 {
				first = client
			}
			if a.dial != nil {
				a.dial(n, client, server)
			}
			return nil
		}}
		l, err := network.Listen("server:1")
		require.NoError(t, err)
		a.options.BackoffMax = 20 * time.Millisecond
		c, err := k.open(network, a.secure != nil, a.options)
		require.NoError(t, err)
		m := newMeter()
		p := &server{dialect: k.dialect, tls: a.secure, turn: 2}
		if a.evil != nil {
			p.evil = func(v *conn, reply string) { a.evil(v, reply, m) }
		} else {
			p.turn = 0
		}
		if a.welcome != nil {
			p.welcome = func(v *conn) { a.welcome(v, m) }
		}
		p.serve(l)
		ended := false
		defer func() { // stop all goroutines after a failure, or synctest's deadlock panic would hide the cause
			if !ended {
				_ = c.Close()
				p.wait(l)
				<-c.Done()
			}
		}()

		good, victim := k.call("good", false, a.size), k.call("victim", false, a.size)
		behind, again := k.call("behind", false, a.size), k.call("again", true, a.size)
		for _, x := range []*call{good, victim, behind, again} {
			require.NoError(t, c.Submit(context.Background(), x.cmd, x))
		}
		close(submitted)
		over, watched := make(chan struct{}), make(chan struct{})
		go func() { // sample the heap every 500 ms of virtual time
			defer close(watched)
			t := time.NewTicker(500 * time.Millisecond)
			defer t.Stop()
			for {
				select {
				case <-t.C:
					m.sample()
				case <-over:
					return
				}
			}
		}()
		for _, x := range []*call{good, victim, behind, again} {
			<-x.done
		}
		m.sample()
		close(over)
		<-watched
		late := k.call("late", false, a.size)
		late.Complete(nil, c.Do(context.Background(), late.cmd))
		firstOver := first.Closed()
		_, err = c.Shutdown(context.Background())
		require.NoError(t, err)
		<-c.Done()
		open := network.Open()
		conns := p.wait(l)
		ended = true

		require.LessOrEqual(t, victim.took, a.within+slop)
		if a.check == nil {
			require.NoError(t, victim.err)
		} else {
			require.Error(t, victim.err)
			a.check(t, victim.err)
		}
		if !a.othersSucceed {
			require.ErrorIs(t, behind.err, fdengine.ErrMaybeExecuted, "it was on the wire")
		}
		for _, x := range []*call{good, victim, behind, again, late} {
			require.Equal(t, 1, x.times, x.name)
			ran := p.times(x.tokens[0])
			limit := 1
			if x.replay {
				limit = 4
			}
			require.LessOrEqual(t, ran, limit, x.name)
			switch {
			case x.err == nil:
				require.NoError(t, x.own(), x.name)
				require.Positive(t, ran, x.name)
			case x == victim:
			case x == behind && !a.othersSucceed:
			default:
				require.NoError(t, x.err, x.name)
			}
			if fdengine.FateOf(x.err) == carry.NotSent {
				require.Zero(t, ran, x.name)
			}
		}
		require.Len(t, conns, 2)
		require.True(t, firstOver, "the connection was ended before the next command was answered")
		require.Zero(t, open)
		s := c.Engine().Stats()
		require.Equal(t, s.Accepted, s.Settled)
		require.Zero(t, s.Panics)
		require.Less(t, m.grown(), max(a.heap, 4*mib), "bytes more on the heap than before")
	})
}

// The following functions are values for attack.check.

// framing requires a FramingError with the fate MaybeExecuted.
func framing(t *testing.T, err error) {
	var fe *fdengine.FramingError
	require.ErrorAs(t, err, &fe)
	maybe(t, err)
}

// maybe requires an error with the fate MaybeExecuted.
func maybe(t *testing.T, err error) {
	require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
	require.Equal(t, carry.MaybeExecuted, fdengine.FateOf(err))
}

// late requires a timeout error with the fate MaybeExecuted.
func late(t *testing.T, err error) {
	var timeout interface{ Timeout() bool }
	require.ErrorAs(t, err, &timeout)
	require.True(t, timeout.Timeout())
	maybe(t, err)
}

// tooLarge requires ErrTooLarge with the fate Answered.
func tooLarge(t *testing.T, err error) {
	require.ErrorIs(t, err, fdengine.ErrTooLarge)
	require.Equal(t, carry.Answered, fdengine.FateOf(err))
}

// The following functions build the server misbehaviors for an attack.

// replyWith returns a hook that replies with raw and then stays silent.
func replyWith(raw string) func(v *conn, reply string, m *meter) {
	return func(v *conn, _ string, m *meter) {
		v.send(raw)
		m.sample()
	}
}

// replyEndlessly returns a hook that sends start and then repeats more endlessly, in bursts of at least
// 64 KiB every 10 ms.
func replyEndlessly(start, more string) func(v *conn, reply string, m *meter) {
	burst := more
	for len(burst) < 64<<10 {
		burst += burst
	}
	return func(v *conn, _ string, m *meter) {
		for ok := v.send(start); ok; {
			ok = v.send(burst) && v.pause(10*time.Millisecond)
		}
	}
}

// replySlowly returns a hook that sends raw at one byte per second.
func replySlowly(raw string) func(v *conn, reply string, m *meter) {
	return func(v *conn, _ string, _ *meter) {
		for _, b := range []byte(raw) {
			if !v.send(string(b)) || !v.pause(time.Second) {
				return
			}
		}
	}
}

// inHandshake converts a hook for attack.evil into one for attack.welcome, which runs during the
// handshake.
func inHandshake(f func(v *conn, reply string, m *meter)) func(v *conn, m *meter) {
	return func(v *conn, m *meter) { f(v, "", m) }
}
