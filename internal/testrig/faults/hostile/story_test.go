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
	slop = 100 * time.Millisecond // the engine's ticks, and backoffs
)

// attack is one way to be bad, and what it may cost.
type attack struct {
	welcome func(v *conn, m *meter)               // in the handshake of the first connection
	evil    func(v *conn, reply string, m *meter) // in place of the answer to the second command on it
	within  time.Duration                         // of virtual time, until that command has its outcome
	heap    int64                                 // bytes; 0 = 4 MiB
	options fdengine.Options
	dial    func(n int, client, server *memnet.Conn)
	secure  *tls.Config                   // of the server; nil: plain
	check   func(t *testing.T, err error) // of that command; nil: it succeeds, sent again or not
	calm    bool                          // nothing of the others is lost either
	size    int                           // bytes of each command
}

// run carries an attack out: four commands go out together, the second meets it; a fifth comes when it is over.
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
		defer func() { // a failed test must not leave goroutines, or the bubble hides why it failed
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
		go func() { // twice a second of virtual time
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
		if !a.calm {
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
			case x == behind && !a.calm:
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

// The errors that the command in the way may end with.

// framing: what came cannot be framed; nobody knows whether the command ran.
func framing(t *testing.T, err error) {
	var fe *fdengine.FramingError
	require.ErrorAs(t, err, &fe)
	maybe(t, err)
}

// maybe: nobody knows whether the command ran.
func maybe(t *testing.T, err error) {
	require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
	require.Equal(t, carry.MaybeExecuted, fdengine.FateOf(err))
}

// late: the answer did not come in time.
func late(t *testing.T, err error) {
	var timeout interface{ Timeout() bool }
	require.ErrorAs(t, err, &timeout)
	require.True(t, timeout.Timeout())
	maybe(t, err)
}

// tooLarge: the server has answered, with more than is taken.
func tooLarge(t *testing.T, err error) {
	require.ErrorIs(t, err, fdengine.ErrTooLarge)
	require.Equal(t, carry.Answered, fdengine.FateOf(err))
}

// What a peer may do.

// saying answers with raw bytes and nothing more.
func saying(raw string) func(v *conn, reply string, m *meter) {
	return func(v *conn, _ string, m *meter) {
		v.say(raw)
		m.sample()
	}
}

// babbling answers with the start and then with more of the same without end: a burst of 64 KiB each fifty milliseconds.
func babbling(start, more string) func(v *conn, reply string, m *meter) {
	burst := more
	for len(burst) < 64<<10 {
		burst += burst
	}
	return func(v *conn, _ string, m *meter) {
		for ok := v.say(start); ok; {
			ok = v.say(burst) && v.pause(10*time.Millisecond)
		}
	}
}

// dripping answers one byte a second.
func dripping(raw string) func(v *conn, reply string, m *meter) {
	return func(v *conn, _ string, _ *meter) {
		for _, b := range []byte(raw) {
			if !v.say(string(b)) || !v.pause(time.Second) {
				return
			}
		}
	}
}

// inWelcome makes of one of these what is done in the handshake.
func inWelcome(f func(v *conn, reply string, m *meter)) func(v *conn, m *meter) {
	return func(v *conn, m *meter) { f(v, "", m) }
}
