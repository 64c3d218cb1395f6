package redis

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// rig is a Client connected to a scripted server over an in-memory network, inside a synctest
// bubble.
type rig struct {
	*Client
	server *scripted.Server
	net    *memnet.Network
}

// bubble runs f with a rig in a synctest bubble. It then shuts the client down and checks that
// every accepted command has settled and that no connection or goroutine remains.
func bubble(t *testing.T, so scripted.Options, o Options, f func(t *testing.T, r *rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		r := &rig{server: scripted.New(so), net: &memnet.Network{}}
		l, err := r.net.Listen("server")
		require.NoError(t, err)
		r.server.Serve(l)
		if o.DialFunc == nil {
			o.DialFunc = r.net.Dial
		}
		o.Addr = "server"
		r.Client, err = New(o)
		require.NoError(t, err)
		defer func() { // a failed test must not leave goroutines, or the bubble hides why it failed
			if t.Failed() {
				_ = r.Close()
				_ = r.server.Close()
				<-r.Done()
			}
		}()
		f(t, r)
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		_, err = r.Shutdown(ctx)
		require.NoError(t, err)
		<-r.Done()
		s := r.Stats()
		require.Equal(t, s.Engine.Accepted, s.Engine.Settled)
		require.Zero(t, s.Pool.Open+s.Lent.Open)
		require.NoError(t, r.server.Close())
	})
}

// hold submits commands and returns when the server has received all of them but executed none.
func (r *rig) hold(t *testing.T, cmds []*Cmd) []*outcome {
	require.NoError(t, r.Do(context.Background(), Echo("warm")))
	r.server.FreezeExec(true)
	arrived := r.server.Arrived()
	outs := make([]*outcome, len(cmds))
	for i, c := range cmds {
		outs[i] = newOutcome()
		require.NoError(t, r.Submit(context.Background(), c, outs[i]))
	}
	require.NoError(t, r.server.Until(context.Background(), func() bool { return r.server.Arrived() == arrived+len(cmds) }))
	return outs
}

// outcome is an fdengine.Completion that records the result of one command.
type outcome struct {
	done chan struct{}
	cmd  fdengine.Command
	err  error
}

func newOutcome() *outcome { return &outcome{done: make(chan struct{})} }

func (o *outcome) Complete(cmd fdengine.Command, err error) {
	o.cmd, o.err = cmd, err
	close(o.done)
}

// submitAll submits commands in order and returns their outcomes when all have settled.
func submitAll(t testing.TB, s fdengine.Submitter, cmds []*Cmd) []error {
	outs := make([]*outcome, len(cmds))
	for i, c := range cmds {
		outs[i] = newOutcome()
		require.NoError(t, s.Submit(context.Background(), c, outs[i]))
	}
	errs := make([]error, len(cmds))
	for i, o := range outs {
		<-o.done
		errs[i] = o.err
	}
	return errs
}

// echoes starts goroutines that send ECHO with unique arguments until stop is closed. A mismatched
// reply fails the test. The returned function waits for the goroutines and returns the number of
// commands they sent.
func echoes(t *testing.T, c *Client, callers int, stop <-chan struct{}) (wait func() int) {
	var wg sync.WaitGroup
	counts := make([]int, callers)
	var started sync.WaitGroup
	started.Add(callers)
	defer started.Wait()
	for g := range callers {
		wg.Go(func() {
			for i := 0; ; i++ {
				select {
				case <-stop:
					counts[g] = i
					return
				default:
				}
				if i == 0 {
					started.Done()
				}
				token := fmt.Sprintf("e%d-%d", g, i)
				cmd := Echo(token)
				if err := c.Do(context.Background(), cmd); err != nil {
					t.Errorf("%s: %v", token, err)
					return
				}
				if got, err := cmd.Text(); err != nil || got != token {
					t.Errorf("%s was answered %q, %v", token, got, err)
					return
				}
			}
		})
	}
	return func() (sum int) {
		wg.Wait()
		for _, n := range counts {
			sum += n
		}
		return sum
	}
}

// requireMaybe checks that the fate of err is MaybeExecuted.
func requireMaybe(t *testing.T, err error) {
	t.Helper()
	require.Error(t, err)
	require.Equal(t, carry.MaybeExecuted, fdengine.FateOf(err), "%v", err)
}

// onceAt returns a server script that applies the action a to the first attempt of the request
// whose first argument is token, and answers all other requests normally.
func onceAt(token string, a scripted.Action) func(*scripted.ServerConn, scripted.Request) scripted.Action {
	return func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Token() == token && req.Attempt == 1 {
			return a
		}
		return scripted.Action{}
	}
}

// verbs returns the names of the commands received on connection i, including the handshake,
// separated by spaces.
func verbs(s *scripted.Server, i int) string {
	var out []string
	for _, r := range s.Requests(i) {
		out = append(out, r.Verb())
	}
	return strings.Join(out, " ")
}
