package fdengine_test

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// fallbackLeaser is a Leaser that tries its pools in order and uses the first that succeeds.
type fallbackLeaser struct {
	pools []pool.Leaser
	owner map[*pool.Conn]pool.Leaser // needs no lock: the engine holds one lease at a time
}

func (s *fallbackLeaser) Lease(ctx context.Context) (c *pool.Conn, err error) {
	for _, p := range s.pools {
		if c, err = p.Lease(ctx); err == nil {
			s.owner[c] = p
			return c, nil
		}
	}
	return nil, err
}

func (s *fallbackLeaser) Put(c *pool.Conn) { s.owner[c].Put(c) }

func (s *fallbackLeaser) Remove(c *pool.Conn, why error) { s.owner[c].Remove(c, why) }

func TestEngineRunsOnFallbackLeaser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newRig(t, setup{OnDial: func(n int, _, _ *memnet.Conn) error {
			if n == 1 {
				return memnet.ErrBlackHole
			}
			return nil
		}}), newRig(t, setup{})
		slow := first.leaser.DialFunc
		first.leaser.DialFunc = func(ctx context.Context) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			return slow(ctx)
		}
		first.leaser.OnLease = func(n int) error {
			if n == 2 {
				return pool.ErrFull
			}
			return nil
		}
		e, err := fdengine.New(fdengine.Options{Protocol: scripted.NewProtocol,
			Leaser: &fallbackLeaser{[]pool.Leaser{first.leaser, second.leaser}, map[*pool.Conn]pool.Leaser{}}})
		require.NoError(t, err)
		d := took(func() { require.NoError(t, e.Do(bg, scripted.Echo("a"))) })
		require.Equal(t, time.Second, d, "the dial timeout of the first")
		second.server.CloseConns()
		synctest.Wait()
		require.NoError(t, e.Do(bg, scripted.Echo("b")))
		second.server.CloseConns()
		synctest.Wait()
		require.NoError(t, e.Do(bg, scripted.Echo("c")))
		require.Equal(t, []string{"a", "b"}, second.server.Order())
		require.Equal(t, []string{"c"}, first.server.Order())
		require.NoError(t, e.Close())
		<-e.Done()
		first.finish()
		second.finish()
	})
}

func TestTimeoutRemovesConnBeforeNextLease(t *testing.T) {
	s := script{"p": first(1, scripted.Mute())}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{ReadTimeout: time.Second}}, func(t *testing.T, r *rig) {
		r.leaser.OnLease = func(n int) error {
			if n == 2 {
				reasons := r.leaser.Reasons()
				require.Len(t, reasons, 1)
				var ne net.Error
				require.ErrorAs(t, reasons[0], &ne)
				require.True(t, ne.Timeout(), "what the fence of the next handshake asks for")
			}
			return nil
		}
		require.NoError(t, r.Do(bg, scripted.ReplayEcho("p")))
		require.Equal(t, 2, r.leaser.Counts().Leases)
	})
}

func TestHandoffStopsWritesOnConn(t *testing.T) {
	m := &handoffLeaser{}
	bubble(t, setup{Engine: fdengine.Options{Leaser: m}}, func(t *testing.T, r *rig) {
		m.Leaser = r.leaser
		require.NoError(t, r.Do(bg, scripted.Echo("a")))
		m.lent[0].MarkHandoff()
		require.NoError(t, r.Do(bg, scripted.Echo("b")))
		require.Equal(t, 1, m.handed)
		require.Equal(t, [][]string{{"PING"}, {"ECHO", "a"}}, r.server.ConnLog(0))
	})
}

func TestHandoffDuringReplayDrainsConn(t *testing.T) {
	m := &handoffLeaser{}
	s := script{"c0": first(1, scripted.DropAfter()), "c3": func(n int) scripted.Action {
		if n == 1 {
			m.lent[len(m.lent)-1].MarkHandoff() // in the middle of the replay
			return scripted.Delay(200 * time.Millisecond)
		}
		return scripted.Action{}
	}}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Leaser: m, Window: 4}}, func(t *testing.T, r *rig) {
		m.Leaser = r.leaser
		o, cs := &outcomes{}, echoes("c", 12, carry.Replay)
		r.together(func() { submitAll(t, r, o, cs...) })
		pass(5 * time.Second)
		ok(t, o, cs...)
		for _, c := range cs[1:] {
			require.Equal(t, 1, r.server.Executions(c.Token), c.Token)
		}
		require.Equal(t, tokens(cs), firstExecutions(r.server.Order(), "c"))
		require.Equal(t, 2, r.leaser.Counts().Removes, "the cut, and the marked one behind its Put")
		require.Equal(t, 1, m.handed)
	})
}

// If every new connection is already marked for handoff, the engine must back off between leases. A
// tight loop would use a whole CPU and flood the server's log.
func TestImmediateHandoffBacksOff(t *testing.T) {
	m := &handoffLeaser{}
	m.on.Store(true)
	bubble(t, setup{Engine: fdengine.Options{Leaser: m}}, func(t *testing.T, r *rig) {
		m.Leaser = r.leaser
		o, a := &outcomes{}, scripted.Echo("a")
		submitAll(t, r, o, a)
		pass(5 * time.Second)
		require.Zero(t, o.count())
		leases := r.leaser.Counts().Leases
		require.Greater(t, leases, 1)
		require.Less(t, leases, 60, "the pause grows to a second")
		m.on.Store(false)
		pass(3 * time.Second)
		ok(t, o, a)
		require.Equal(t, 1, a.Sends)
	})
}

// A refusal does not end an outage. But after a long time without commands that outage says nothing about
// the server, so the next command gets a dial even if the pool reclaims the connection just then.
func TestOutageStartsAgainAfterAnIdleConnection(t *testing.T) {
	m := &handoffLeaser{}
	s := script{"refused": always(scripted.Refuse("LOADING retry=500"))}
	bubble(t, setup{Server: s.options(), Engine: fdengine.Options{Leaser: m, MaxOutage: time.Second}}, func(t *testing.T, r *rig) {
		m.Leaser = r.leaser
		r.leaser.OnLease = func(n int) error {
			if n == 1 {
				return io.ErrUnexpectedEOF
			}
			return nil
		}
		ctx, cancel := context.WithTimeout(bg, 400*time.Millisecond)
		defer cancel()
		require.Error(t, r.Do(ctx, scripted.Echo("refused")))
		require.EqualValues(t, 1, r.Stats().Refusals)
		pass(5 * time.Second)
		m.lent[0].MarkHandoff()
		require.NoError(t, r.Do(bg, scripted.Echo("b")))
		require.Equal(t, 1, m.handed)
	})
}

// handoffLeaser is a Leaser that records its connections, so that a test can mark them for handoff.
type handoffLeaser struct {
	*scripted.Leaser
	on     atomic.Bool // mark each connection for handoff as it is leased
	lent   []*pool.Conn
	handed int // number of marked connections passed to Put
}

func (m *handoffLeaser) Lease(ctx context.Context) (*pool.Conn, error) {
	c, err := m.Leaser.Lease(ctx)
	if err == nil {
		m.lent = append(m.lent, c)
		if m.on.Load() {
			c.MarkHandoff()
		}
	}
	return c, err
}

// Put closes c if it is marked for handoff, as a pool without a handoff hook does.
func (m *handoffLeaser) Put(c *pool.Conn) {
	if c.ShouldHandoff() {
		m.handed++
		m.Leaser.Remove(c, nil)
		return
	}
	m.Leaser.Put(c)
}

func TestAClosedPoolFailsTheUnsentCalls(t *testing.T) {
	bubble(t, setup{}, func(t *testing.T, r *rig) {
		dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return r.leaser.DialFunc(ctx) }
		conns, err := pool.New(pool.Options{Addr: "server:1", DialFunc: dial})
		require.NoError(t, err)
		e, err := fdengine.New(fdengine.Options{Protocol: scripted.NewProtocol, Leaser: conns})
		require.NoError(t, err)
		defer e.Close()

		require.NoError(t, e.Do(bg, scripted.Echo("a")))
		require.NoError(t, conns.Close())
		require.NoError(t, e.Do(bg, scripted.Echo("b")), "a leased connection keeps serving")

		r.server.CloseConns()
		synctest.Wait()
		for call := range 3 {
			require.Zero(t, took(func() { err = e.Do(bg, scripted.Echo("c")) }))
			require.ErrorIs(t, err, pool.ErrClosed)
			require.ErrorIs(t, err, fdengine.ErrNotSent)
			require.EqualValues(t, 2+call, e.Stats().LeaseErrors)
		}
	})
}

// A Leaser that swaps its pool returns pool.ErrClosed once for each swap.
func TestASingleClosedLeaseFailsNoCall(t *testing.T) {
	wrongPassword := pool.Permanent(io.EOF)
	otherPool := &pool.DialError{Err: pool.ErrClosed}
	for name, errs := range map[string][]error{
		"two swaps":                {pool.ErrClosed, io.EOF, pool.ErrClosed},
		"beside a permanent error": {wrongPassword, pool.ErrClosed, wrongPassword},
		"within a dial":            {otherPool, otherPool, otherPool},
	} {
		bubble(t, setup{}, func(t *testing.T, r *rig) {
			r.leaser.OnLease = func(n int) error {
				if n <= len(errs) {
					return errs[n-1]
				}
				return nil
			}
			require.NoError(t, r.Do(bg, scripted.Echo("a")), name)
		})
	}
}
