package fdengine_test

import (
	"errors"
	"net"
	"os"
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

// slowLink is a net.Conn that writes 16 KiB per 20 ms. Like a TLS connection, it does not report
// exactly how much of a failed Write was sent.
type slowLink struct {
	net.Conn
	mu       sync.Mutex
	deadline time.Time
}

func (c *slowLink) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	return nil
}

func (c *slowLink) Write(b []byte) (n int, err error) {
	for n < len(b) {
		some := b[n:min(n+16<<10, len(b))]
		if len(some) > 1000 {
			<-time.After(20 * time.Millisecond)
		}
		c.mu.Lock()
		late := !c.deadline.IsZero() && time.Now().After(c.deadline)
		c.mu.Unlock()
		if late {
			return n, os.ErrDeadlineExceeded
		}
		m, err := c.Conn.Write(some)
		n += m
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// WriteTimeout applies to each write separately. A series of large requests may take longer in
// total without the connection being cut.
func TestWriteTimeoutAppliesPerWrite(t *testing.T) {
	s := setup{Engine: fdengine.Options{WriteTimeout: 100 * time.Millisecond}, Wrap: func(c net.Conn) net.Conn { return &slowLink{Conn: c} }}
	bubble(t, s, func(t *testing.T, r *rig) {
		cs := echoes("c", 24, carry.NoRetry)
		for _, c := range cs {
			c.Args = []string{strings.Repeat("x", 50_000)}
		}
		errs := make([]error, len(cs))
		within(t, time.Minute, func() { _ = r.DoBatch(bg, commands(cs), errs) })
		require.NoError(t, errors.Join(errs...))
		require.Zero(t, r.Stats().Cuts)
	})
}

// On a connection without exact write counts, the engine must write in small chunks, so that it
// sees progress and does not mistake a slow link for a dead one.
func TestSlowLinkCarriesAnyRequestSize(t *testing.T) {
	slow := setup{
		Engine: fdengine.Options{WriteTimeout: 100 * time.Millisecond, ReadTimeout: 60 * time.Millisecond},
		Wrap:   func(c net.Conn) net.Conn { return &slowLink{Conn: c} },
	}
	for _, size := range []int{60_000, 100_000, 1 << 20} {
		bubble(t, slow, func(t *testing.T, r *rig) {
			within(t, time.Minute, func() {
				require.NoError(t, r.Do(bg, &scripted.Cmd{Token: "c", Args: []string{strings.Repeat("x", size)}}))
			})
			require.Zero(t, r.Stats().Cuts, "%d", size)
		})
	}
	bubble(t, slow, func(t *testing.T, r *rig) {
		cs := echoes("small", 2000, carry.NoRetry)
		for _, c := range cs {
			c.Args = []string{strings.Repeat("x", 400)}
		}
		within(t, time.Minute, func() { require.NoError(t, r.DoBatch(bg, commands(cs), nil)) })
		require.Zero(t, r.Stats().Cuts)
	})
}

// dripping is an OnDial hook that limits the client's writes to 10 bytes per millisecond.
func dripping(_ int, c, _ *memnet.Conn) error {
	c.Out().SetBuffer(512)
	c.Out().Drip(100 * time.Microsecond)
	return nil
}

// ReadTimeout must not expire for a command that is still being written slowly.
func TestReadTimeoutStartsAfterWrite(t *testing.T) {
	slow := setup{Engine: fdengine.Options{ReadTimeout: 60 * time.Millisecond, WriteTimeout: time.Minute}, OnDial: dripping}
	bubble(t, slow, func(t *testing.T, r *rig) {
		for _, size := range []int{6_000, 4_000, 2_000} {
			require.NoError(t, r.Do(bg, &scripted.Cmd{Token: "c", Args: []string{strings.Repeat("x", size)}}))
		}
		require.Zero(t, r.Stats().Cuts)
	})
}

// ReadTimeout must fire for a written command even while a later write is blocked, regardless of
// WriteTimeout.
func TestReadTimeoutFiresDuringBlockedWrite(t *testing.T) {
	for _, wt := range []time.Duration{-1, time.Minute} {
		s := setup{Engine: fdengine.Options{ReadTimeout: 400 * time.Millisecond, WriteTimeout: wt}, OnDial: stallAt30000}
		bubble(t, s, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			r.server.FreezeReplies(true)
			o, start := &outcomes{}, time.Now()
			first := r.later(bg, scripted.Echo("first"))
			synctest.Wait()
			submitAll(t, r, o, &scripted.Cmd{Token: "big", Args: []string{strings.Repeat("x", 100_000)}})
			failsAs(t, <-first, carry.MaybeExecuted, os.ErrDeadlineExceeded)
			require.InDelta(t, 400, time.Since(start).Milliseconds(), 10)
		})
	}
}

// noDeadlineConn is a net.Conn that does not support deadlines.
type noDeadlineConn struct{ net.Conn }

func (noDeadlineConn) SetDeadline(time.Time) error      { return os.ErrNoDeadline }
func (noDeadlineConn) SetReadDeadline(time.Time) error  { return os.ErrNoDeadline }
func (noDeadlineConn) SetWriteDeadline(time.Time) error { return os.ErrNoDeadline }

func TestConnWithoutDeadlinesWorks(t *testing.T) {
	wrap := func(c net.Conn) net.Conn { return noDeadlineConn{c} }
	o := fdengine.Options{IdleRelease: 30 * time.Second, MaxHold: time.Minute, PingEvery: -1}
	bubble(t, setup{Engine: o, Wrap: wrap}, func(t *testing.T, r *rig) {
		for range 3 {
			o, cs := &outcomes{}, echoes("c", 100, carry.NoRetry)
			submitAll(t, r, o, cs...)
			pass(time.Second)
			ok(t, o, cs...)
			pass(40 * time.Second)
		}
		require.Equal(t, 3, r.leaser.Counts().Removes, "where another would be put back")
		require.NoError(t, r.Do(bg, scripted.Echo("last")))
		_, err := r.shutdown(time.Second)
		require.NoError(t, err)
	})
	o = fdengine.Options{WriteTimeout: time.Second, Budget: 1}
	bubble(t, setup{Engine: o, Wrap: wrap, OnDial: stallAt30000}, func(t *testing.T, r *rig) {
		big := &scripted.Cmd{Token: "big", Args: []string{strings.Repeat("x", 100_000)}}
		d := took(func() { failsAs(t, r.Do(bg, big), carry.NotSent, fdengine.ErrPoisoned) })
		require.InDelta(t, 2, d.Seconds(), 0.5, "two writes that were stuck")
		require.NoError(t, r.Do(bg, scripted.Echo("after")))
	})
}

// stallAt30000 is an OnDial hook that stalls each connection after 30,000 bytes from the client, as
// a server or proxy with a request size limit might.
func stallAt30000(_ int, c, _ *memnet.Conn) error {
	c.Out().SetBuffer(4096)
	c.Out().StallAt(30_000)
	return nil
}

// A connection failure in the middle of a request counts against the command's budget, although the
// command cannot have run. Otherwise it would be retried forever and block later commands.
func TestUnwritableRequestSpendsBudget(t *testing.T) {
	for _, class := range []carry.Class{carry.NoRetry, carry.Replay} {
		s := setup{Engine: fdengine.Options{WriteTimeout: 500 * time.Millisecond, Budget: 2}, OnDial: stallAt30000}
		bubble(t, s, func(t *testing.T, r *rig) {
			big := &scripted.Cmd{Token: "big", Args: []string{strings.Repeat("x", 100_000)}}
			big.Traits.Class = class
			o, small := &outcomes{}, scripted.Echo("small")
			submitAll(t, r, o, big, small)
			pass(time.Minute)
			failed(t, o, big, carry.NotSent, fdengine.ErrPoisoned, fdengine.ErrBudget)
			ok(t, o, small)
			require.Equal(t, uint64(3), r.Stats().Cuts)
			require.Zero(t, r.server.Executions("big"))
		})
	}
}

func TestShutdownDrainsUnwritableRequest(t *testing.T) {
	bubble(t, setup{Engine: fdengine.Options{WriteTimeout: 500 * time.Millisecond}, OnDial: stallAt30000}, func(t *testing.T, r *rig) {
		big := r.later(bg, &scripted.Cmd{Token: "big", Args: []string{strings.Repeat("x", 100_000)}})
		pass(100 * time.Millisecond)
		within(t, time.Minute, func() {
			_, err := r.Shutdown(bg)
			require.NoError(t, err)
		})
		failsAs(t, <-big, carry.NotSent, fdengine.ErrPoisoned)
	})
}

func TestWriteTimeoutFiresWithoutProgress(t *testing.T) {
	big := strings.Repeat("x", 300<<10)
	o := fdengine.Options{WriteTimeout: second, ReadTimeout: -1}
	bubble(t, setup{Engine: o}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.server.FreezeReads(true)
		oc := &outcomes{}
		n := &scripted.Cmd{Token: "n", Args: []string{big}}
		submitAll(t, r, oc, n)
		pass(900 * time.Millisecond)
		require.Zero(t, oc.count())
		pass(3200 * time.Millisecond) // bytes were accepted during the first two seconds
		require.Equal(t, uint64(1), r.Stats().Cuts)
		r.server.FreezeReads(false)
		pass(5 * second)
		ok(t, oc, n) // NoRetry, but its last byte was never accepted
		require.Equal(t, 1, r.server.Executions("n"))
		require.Equal(t, 1, n.Sends, "a send that did not leave is none")
	})
}

func TestSlowPeerWithProgressIsNotCut(t *testing.T) {
	o := fdengine.Options{WriteTimeout: 200 * time.Millisecond, ReadTimeout: second}
	tiny := func(_ int, c, _ *memnet.Conn) error { c.Out().SetBuffer(16); return nil }
	bubble(t, setup{Engine: o, OnDial: tiny}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.conn(0).Out().Drip(10 * time.Millisecond)
		n := &scripted.Cmd{Token: "n", Args: []string{strings.Repeat("x", 1000)}}
		d := took(func() { require.NoError(t, r.Do(bg, n)) })
		require.Greater(t, d, 9*second, "a kilobyte at ten milliseconds each")
		require.Zero(t, r.Stats().Cuts)
		require.Equal(t, 1, n.Sends)
	})
}

// stuckConn is a net.Conn whose large writes block until free is closed, even after Close.
type stuckConn struct {
	net.Conn
	free chan struct{}
}

func (c *stuckConn) Write(b []byte) (int, error) {
	if len(b) > 10<<10 {
		<-c.free
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

// Timeouts and Close must also fail a request that takes several writes and is only partly written.
func TestTimeoutAndCloseDuringLargeWrite(t *testing.T) {
	free := make(chan struct{})
	wrap := func(c net.Conn) net.Conn { return &stuckConn{c, free} }
	o := fdengine.Options{ReadTimeout: -1, WriteTimeout: -1}
	bubble(t, setup{Engine: o, Wrap: wrap}, func(t *testing.T, r *rig) {
		free = make(chan struct{}) // the channel must be created inside the bubble
		big := scripted.Echo("big")
		big.Args = []string{strings.Repeat("x", 1<<20)}
		big.Traits.Timeout = time.Second
		late := took(func() { failsAs(t, r.Do(bg, big), carry.MaybeExecuted, fdengine.ErrTimeout) })
		require.LessOrEqual(t, late, time.Second+10*time.Millisecond)
		close(free)
		free = make(chan struct{})
		big = scripted.Echo("again")
		big.Args = []string{strings.Repeat("x", 1<<20)}
		done := r.later(bg, big)
		pass(time.Second)
		require.NoError(t, r.Close())
		closed := took(func() { failsAs(t, <-done, carry.MaybeExecuted, fdengine.ErrClosed) })
		require.LessOrEqual(t, closed, 110*time.Millisecond)
		close(free)
	})
}
