package hostile

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

const budget = 1

// variant selects which commands of the pipeline are replayable, and which command comes first.
type variant struct {
	rotate                               int
	pieceReplay, ghostReplay, flowReplay bool
}

// variants is the number of pipeline variants that variantOf generates.
const variants = 10

// variantOf returns pipeline variant i. Each of the five commands comes first in two variants. The
// retry classes alternate, so that each kind of command is tested both with and without replay.
func variantOf(i int) variant {
	odd := i/5%2 == 1
	return variant{rotate: i % 5, pieceReplay: odd != (i%2 == 0), ghostReplay: odd, flowReplay: odd != (i%3 == 0)}
}

// side selects the part of the traffic in which a connection is cut.
type side int

const (
	nothing   side = iota
	setup          // the client's handshake; offsets count from the start of the connection
	requests       // the client's commands; offsets count from the end of the handshake
	responses      // the server's replies; offsets count from the start of the connection
)

// cut is the side and byte offset at which a connection is cut.
type cut struct {
	side side
	at   int
}

// plan describes one run: how the first connection is cut, and optionally the second.
type plan struct {
	variant
	cut
	second       cut // cut of the second connection; its offset counts from the start of that connection
	how          memnet.Cut
	inexactWrite bool // a failed write does not report how many bytes it sent
	read         int  // bytes that the server reads at a time
}

func (p plan) String() string {
	type plain plan
	return fmt.Sprintf("%+v", plain(p))
}

// cutResult is the result of running a plan.
type cutResult struct {
	plan
	*pipeline
	conns   []*conn
	client  client
	open    int   // connections that the client left open
	taken   int64 // reply bytes that the client read on the first connection
	stats   fdengine.Stats
	flowing bool // the first connection completed its handshake, so the canceled command was queued on it
}

// runPlan runs a plan inside a synctest bubble and returns the result.
func runPlan(t *testing.T, k kit, p plan) (s *cutResult) {
	synctest.Test(t, func(t *testing.T) {
		s = &cutResult{plan: p}
		w := &server{dialect: k.dialect, read: p.read}
		frozen := make(chan *conn, 1)
		submitted := make(chan struct{})
		thaw := make(chan struct{})
		thawed := sync.OnceFunc(func() { close(thaw) })
		var first atomic.Bool
		w.greeted = func(c *conn) <-chan struct{} {
			if first.Swap(true) {
				return nil
			}
			if p.side == requests {
				c.raw.In().SetBuffer(orNone(p.at))
			}
			frozen <- c
			return thaw
		}
		network := &memnet.Network{OnDial: func(n int, client, server *memnet.Conn) error {
			<-submitted
			if n > 1 && p.side == setup { // a RESP2 handshake may redial without a backoff, and overtake the cancel below
				time.Sleep(time.Microsecond)
			}
			p.arm(n, client, server)
			return nil
		}}
		l, err := network.Listen("server:1")
		require.NoError(t, err)
		w.serve(l)
		s.client, err = k.open(network, false, fdengine.Options{Budget: budget, BackoffMax: 20 * time.Millisecond})
		require.NoError(t, err)
		s.pipeline = k.five(p.variant)
		defer func() { // stop all goroutines after a failure, or synctest's deadlock panic would hide the cause
			if t.Failed() {
				thawed()
				_ = s.client.Close()
				w.wait(l)
				<-s.client.Done()
			}
		}()

		leave := s.submit(t)
		close(submitted)
		c := <-frozen
		s.flowing = c.index == 0
		synctest.Wait()
		leave()
		synctest.Wait()
		if p.side == requests {
			c.raw.In().CutAfter(0, p.how)
		}
		thawed()
		s.finish(t)
		s.open = network.Open()
		s.conns = w.wait(l)
		s.taken = s.conns[0].raw.Out().Taken()
	})
	return s
}

// arm sets up the planned cut on connection n, counted from 1.
func (p plan) arm(n int, client, server *memnet.Conn) {
	c := p.second
	if n == 1 {
		c = p.cut
	}
	if n <= 2 && p.inexactWrite {
		client.SetExactWrite(false)
	}
	switch {
	case n > 2:
	case c.side == setup:
		client.Out().CutAt(int64(c.at), p.how)
	case c.side == requests && n == 2:
		client.Out().CutAt(int64(c.at), p.how)
	case c.side == responses:
		server.Out().CutAt(int64(c.at), p.how)
	}
}

// orNone converts a byte count to an argument of SetBuffer, which takes -1 for no buffer.
func orNone(n int) int {
	if n == 0 {
		return -1
	}
	return n
}

// submit queues the pipeline's five commands in order. One of them is a synchronous call; the
// returned function cancels that call and waits for it to return.
func (s *cutResult) submit(t *testing.T) (leave func()) {
	flow := s.client.Stream()
	for _, c := range s.five {
		switch c.role {
		case plain:
			require.NoError(t, s.client.Submit(context.Background(), c.cmd, c))
		case streams:
			require.NoError(t, flow.Submit(context.Background(), c.cmd, c))
			s.next.cmd = onStream{flow, s.next.cmd}
		case canceled:
			ctx, cancel := context.WithCancel(context.Background())
			done := make(chan struct{})
			go func() {
				c.Complete(c.cmd, s.client.Do(ctx, c.cmd))
				close(done)
			}()
			synctest.Wait() // wait until the command is queued
			leave = func() { cancel(); <-done }
		}
	}
	return leave
}

// onStream remembers the Stream of a command that is submitted later.
type onStream struct {
	flow *fdengine.Stream
	fdengine.Command
}

// finish waits for all outcomes, sends the two follow-up commands, and shuts the client down.
func (s *cutResult) finish(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, c := range s.five {
		select {
		case <-c.done:
		case <-ctx.Done():
			require.FailNow(t, "never settled", "%v: %s", s.plan, c.name)
		}
	}
	// Let the reader see a cut that follows the last reply. Otherwise the next command can be written
	// to the dead connection, meet the second cut too, and rightly exhaust its budget of one retry.
	synctest.Wait()
	s.after.Complete(nil, s.client.Do(ctx, s.after.cmd))
	next := s.next.cmd.(onStream)
	s.next.Complete(nil, next.flow.Do(ctx, next.Command))
	_, err := s.client.Shutdown(ctx)
	require.NoError(t, err, "%v", s.plan)
	<-s.client.Done()
	s.stats = s.client.Engine().Stats()
}
