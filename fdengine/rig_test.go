package fdengine_test

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// rig is an engine connected to a scripted server over an in-memory network. It must be used inside
// a synctest bubble.
type rig struct {
	*fdengine.Engine
	t      *testing.T
	server *scripted.Server
	net    *memnet.Network
	leaser *scripted.Leaser
	mu     struct {
		sync.Mutex
		conns []*memnet.Conn // client ends of the connections, in dial order
	}
}

// setup configures a rig. The zero value gives a default engine and a server that echoes.
type setup struct {
	Server scripted.Options
	Engine fdengine.Options
	// OnDial runs for the n-th dial, counting from 1, with the client and server ends of the new
	// connection. An error fails the dial.
	OnDial  func(n int, c, s *memnet.Conn) error
	NoStart bool                    // dials are refused until rig.listen is called
	Wrap    func(net.Conn) net.Conn // wraps the client end of each connection
}

// bubble runs f with a new rig inside a synctest bubble. Afterwards it closes the rig and checks
// that the engine stopped, returned every connection and has consistent counters.
func bubble(t *testing.T, o setup, f func(t *testing.T, r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, o)
		defer r.abandon()
		f(t, r)
		r.finish()
	})
}

func newRig(t *testing.T, o setup) *rig {
	r := &rig{t: t, server: scripted.New(o.Server)}
	r.net = &memnet.Network{OnDial: func(n int, c, s *memnet.Conn) error {
		if o.OnDial != nil {
			if err := o.OnDial(n, c, s); err != nil {
				return err
			}
		}
		r.mu.Lock()
		r.mu.conns = append(r.mu.conns, c)
		r.mu.Unlock()
		return nil
	}}
	if !o.NoStart {
		r.listen()
	}
	r.leaser = scripted.NewLeaser(func(ctx context.Context) (net.Conn, error) {
		c, err := r.net.Dial(ctx, "mem", "server")
		if err == nil && o.Wrap != nil {
			c = o.Wrap(c)
		}
		return c, err
	})
	if o.Engine.Protocol == nil {
		o.Engine.Protocol = scripted.NewProtocol
	}
	if o.Engine.Leaser == nil {
		o.Engine.Leaser = r.leaser
	}
	if o.Engine.Ping == nil {
		o.Engine.Ping = scripted.Ping
	}
	e, err := fdengine.New(o.Engine)
	require.NoError(t, err)
	r.Engine = e
	return r
}

// listen starts the server, so that dials succeed from now on.
func (r *rig) listen() {
	l, err := r.net.Listen("server")
	require.NoError(r.t, err)
	go r.server.Serve(l)
}

// conn returns the client end of the n-th connection, counting from 0.
func (r *rig) conn(n int) *memnet.Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.conns[n]
}

// finish closes the rig and checks the conditions that must hold after every test: the engine's
// goroutines have exited, its counters are consistent and every leased connection was returned.
func (r *rig) finish() {
	_ = r.Close()
	<-r.Done()
	r.checkCounters()
	require.NoError(r.t, r.leaser.Check())
	r.leaser.Close()
	require.NoError(r.t, r.server.Close())
}

// abandon closes the rig if the test has failed. Otherwise synctest would report the remaining
// goroutines as a deadlock and hide the real failure.
func (r *rig) abandon() {
	if r.t.Failed() {
		_ = r.Close()
		r.leaser.Close()
		_ = r.server.Close()
	}
}

// Stats returns the engine's Stats once all goroutines are blocked. It waits because a caller can
// receive its reply before the engine has updated the counters.
func (r *rig) Stats() fdengine.Stats {
	synctest.Wait()
	return r.Engine.Stats()
}

// checkCounters requires that every accepted command was settled or moved to another engine, and
// that no command is queued or in flight.
func (r *rig) checkCounters() {
	s := r.Stats()
	require.Equal(r.t, s.Accepted, s.Settled+s.Moved, "accepted = settled: %+v", s)
	require.Equal(r.t, s.Settled, s.Answered+s.NotSent+s.Maybe)
	require.Zero(r.t, s.QueueCommands+s.QueueBytes+s.InFlightCommands+s.InFlightBytes, "gauges: %+v", s)
}

// outcomes is a Completion that records the outcome of each command.
type outcomes struct {
	mu struct {
		sync.Mutex
		errs  map[fdengine.Command]error
		order []fdengine.Command
		twice int // number of completions for a command that had already completed
	}
	then func(cmd fdengine.Command, err error) // if set, called after each outcome is recorded
}

func (o *outcomes) Complete(cmd fdengine.Command, err error) {
	o.mu.Lock()
	if o.mu.errs == nil {
		o.mu.errs = map[fdengine.Command]error{}
	}
	if _, dup := o.mu.errs[cmd]; dup {
		o.mu.twice++
	}
	o.mu.errs[cmd] = err
	o.mu.order = append(o.mu.order, cmd)
	o.mu.Unlock()
	if o.then != nil {
		o.then(cmd, err)
	}
}

// of returns the recorded outcome of cmd and reports whether cmd has completed.
func (o *outcomes) of(cmd fdengine.Command) (err error, completed bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	err, completed = o.mu.errs[cmd]
	return err, completed
}

func (o *outcomes) count() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.mu.order)
}
