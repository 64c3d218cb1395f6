package beanstalkd

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type request = scripted.TubeRequest

// Special values that the fake server's script function can return in place of a reply.
const (
	normal = scripted.Normal
	mute   = scripted.Silent
	drop   = scripted.Drop
	doDrop = scripted.DoDrop
)

// fake is a scripted beanstalkd server on an in-memory network.
type fake struct {
	scripted.Tubes
	net *memnet.Network
}

// replyTo returns a script function for the fake server. It answers with reply if a request starts
// with the prefix in the first argument. Other requests go to the script function in the last
// argument, or get the normal reply if that is nil.
func replyTo(begin, reply string, then func(r request) string) func(r request) string {
	return func(r request) string {
		switch {
		case strings.HasPrefix(r.Line, begin):
			return reply
		case then == nil:
			return normal
		}
		return then(r)
	}
}

// bubble runs f in a synctest bubble with a fake server on an in-memory network.
func bubble(t *testing.T, script func(r request) string, f func(t *testing.T, s *fake)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &fake{net: new(memnet.Network)}
		s.Script = script
		l, err := s.net.Listen("server:1")
		require.NoError(t, err)
		s.Serve(l)
		defer s.Wait()
		defer l.Close()
		f(t, s)
	})
}

// options returns Options that dial the fake server.
func (s *fake) options() Options { return Options{Addr: "server:1", DialFunc: s.net.Dial} }

// lines returns the request lines that connection n sent after its handshake.
func (s *fake) lines(n int) (out []string) {
	out = s.all(n)
	if i := slices.Index(out, "list-tube-used"); i >= 0 {
		out = out[i+1:]
	}
	return out
}

// stored counts the stored jobs that have the given body.
func (s *fake) stored(body string) (n int) {
	for _, j := range s.Jobs() {
		if j.Body == body {
			n++
		}
	}
	return n
}

// client returns a Client of the fake server, which the caller must close. If change is not nil, it
// adjusts the options.
func (s *fake) client(t *testing.T, change func(o *Options)) *Client {
	o := s.options()
	if change != nil {
		change(&o)
	}
	c, err := New(o)
	require.NoError(t, err)
	return c
}

// end closes a Client or Consumer and waits until it is done.
func end(t *testing.T, c interface {
	Close() error
	Done() <-chan struct{}
}) {
	require.NoError(t, c.Close())
	<-c.Done()
}

// requireBalanced checks that the counters of an idle client balance: every accepted command has an
// outcome, and nothing is queued or in flight.
func requireBalanced(t *testing.T, u Usage) {
	e := u.Engine
	require.Equal(t, e.Accepted, e.Settled)
	require.Equal(t, e.Settled, e.Answered+e.NotSent+e.Maybe)
	require.Zero(t, e.QueueCommands+e.QueueBytes+e.InFlightCommands+e.InFlightBytes)
}

var bg = context.Background()
