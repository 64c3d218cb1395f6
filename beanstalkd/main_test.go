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

// What a script may return instead of replies.
const (
	normal = scripted.Normal
	mute   = scripted.Silent
	drop   = scripted.Drop
	doDrop = scripted.DoDrop
)

// fake is a scripted server on a network in memory.
type fake struct {
	scripted.Tubes
	net *memnet.Network
}

// but makes a script that answers lines that begin so by reply, and others as the script then does; nil: normally.
func but(begin, reply string, then func(r request) string) func(r request) string {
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

// bubble runs f in a synctest bubble with a fake server on a memory network.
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

// options dial the server.
func (s *fake) options() Options { return Options{Addr: "server:1", DialFunc: s.net.Dial} }

// lines are what connection n sent, behind the handshake.
func (s *fake) lines(n int) (out []string) {
	out = s.all(n)
	if i := slices.Index(out, "list-tube-used"); i >= 0 {
		out = out[i+1:]
	}
	return out
}

// stored counts the jobs with that body.
func (s *fake) stored(body string) (n int) {
	for _, j := range s.Jobs() {
		if j.Body == body {
			n++
		}
	}
	return n
}

// client makes a Client that ends with f.
func (s *fake) client(t *testing.T, change func(o *Options)) *Client {
	o := s.options()
	if change != nil {
		change(&o)
	}
	c, err := New(o)
	require.NoError(t, err)
	return c
}

// end closes what was made and waits for it.
func end(t *testing.T, c interface {
	Close() error
	Done() <-chan struct{}
}) {
	require.NoError(t, c.Close())
	<-c.Done()
}

// even checks the books of a client after quiescence.
func even(t *testing.T, u Usage) {
	e := u.Engine
	require.Equal(t, e.Accepted, e.Settled)
	require.Equal(t, e.Settled, e.Answered+e.NotSent+e.Maybe)
	require.Zero(t, e.QueueCommands+e.QueueBytes+e.InFlightCommands+e.InFlightBytes)
}

var bg = context.Background()
