package fdengine_test

import (
	"errors"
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
	"github.com/fdengine/fullduplex/panics"
)

// A panic in a connection's Close or SetReadDeadline must only discard that connection, although
// the engine calls those methods on its own goroutines.
func TestConnPanicInCloseOrSetDeadline(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		s := script{"d": first(1, scripted.DropAfter())}
		wrap := func(c net.Conn) net.Conn { return &hookConn{Conn: c, closing: crash} }
		bubble(t, setup{Server: s.options(), Wrap: wrap}, func(t *testing.T, r *rig) {
			o := &outcomes{}
			n := scripted.Echo("n")
			p := scripted.ReplayEcho("p")
			require.NoError(t, r.Do(bg, scripted.ReplayEcho("d")))
			r.together(func() { submitAll(t, r, o, n, p) })
			pass(time.Second)
			ok(t, o, n, p)
			require.Equal(t, uint64(1), r.Stats().Cuts)
			require.Equal(t, 2, r.server.Conns())
		})
	})
	for name, crash := range crashModes {
		t.Run("deadline "+name, func(t *testing.T) {
			o := fdengine.Options{IdleRelease: 30 * time.Second}
			wrap := func(c net.Conn) net.Conn { return &hookConn{Conn: c, deadline: crash} }
			bubble(t, setup{Engine: o, Wrap: wrap}, func(t *testing.T, r *rig) {
				require.NoError(t, r.Do(bg, scripted.Echo("a")))
				pass(40 * time.Second)
				require.Equal(t, 1, r.leaser.Counts().Removes, "nobody knows its state")
				b := scripted.Echo("b")
				require.NoError(t, r.Do(bg, b))
				require.Equal(t, 2, r.server.Conns())
				o := &outcomes{}
				submitAll(t, r, o, echoes("c", 10, carry.NoRetry)...)
				pass(time.Second)
				require.Equal(t, 10, o.count())
			})
		})
	}
}

// hookConn is a net.Conn that calls optional hooks from its methods, so that a test can make them
// panic or block.
type hookConn struct {
	net.Conn
	armed                 atomic.Bool
	afterRead, afterWrite func() // called once, after the first Read or Write since armed was set
	onRemoteAddr          func()
	closing, deadline     func()
}

func (c *hookConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.afterRead != nil && c.armed.CompareAndSwap(true, false) {
		c.afterRead()
	}
	return n, err
}

func (c *hookConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if c.afterWrite != nil && c.armed.CompareAndSwap(true, false) {
		c.afterWrite()
	}
	return n, err
}

func (c *hookConn) Close() error {
	defer func() { _ = c.Conn.Close() }()
	if c.closing != nil {
		c.closing()
	}
	return nil
}

func (c *hookConn) SetReadDeadline(t time.Time) error {
	if c.deadline != nil {
		c.deadline()
	}
	return c.Conn.SetReadDeadline(t)
}

func (c *hookConn) RemoteAddr() net.Addr {
	if c.onRemoteAddr != nil {
		c.onRemoteAddr()
	}
	return c.Conn.RemoteAddr()
}

// firstOnly returns a setup.Wrap function that wraps only the first connection in c.
func firstOnly(c *hookConn) func(net.Conn) net.Conn {
	return func(nc net.Conn) net.Conn {
		if c.Conn != nil {
			return nc
		}
		c.Conn = nc
		return c
	}
}

// A Write that panics may already have sent its bytes, so a NoRetry command in that write must not
// be retried.
func TestWritePanicIsMaybeExecuted(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		c := &hookConn{}
		s := script{"n": first(1, scripted.Action{NoReply: true})} // no reply can settle n first
		bubble(t, setup{Server: s.options(), Wrap: firstOnly(c)}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			synctest.Wait() // the ping's reply may arrive before its Write returns
			c.afterWrite = func() {
				time.Sleep(10 * time.Millisecond) // let the server execute the request
				crash()
			}
			c.armed.Store(true)
			o, n := &outcomes{}, scripted.Echo("n")
			submitAll(t, r, o, n)
			pass(3 * time.Second)
			failed(t, o, n, carry.MaybeExecuted, fdengine.ErrMaybeExecuted)
			require.Equal(t, 1, r.server.Executions("n"))
			require.NoError(t, r.Do(bg, scripted.Echo("after")))
			require.Equal(t, uint64(1), r.Stats().Cuts)
		})
	})
}

// A Read that panics may have consumed bytes, so the connection must be cut. Reading on would match
// replies to the wrong commands.
func TestReadPanicCutsConnection(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		c := &hookConn{afterRead: crash}
		bubble(t, setup{Wrap: firstOnly(c)}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			o := &outcomes{}
			n := scripted.Echo("n")
			p := scripted.ReplayEcho("p")
			r.together(func() {
				submitAll(t, r, o, n, p)
				c.armed.Store(true)
			})
			submitAll(t, r, o, scripted.ReplayEcho("q"))
			pass(10 * time.Second)
			failed(t, o, n, carry.MaybeExecuted)
			var pe *panics.Error
			err := settledOf(t, o, n)
			require.True(t, errors.As(err, &pe) || errors.Is(err, panics.ErrGoexit), "%v", err)
			ok(t, o, p)
			require.Equal(t, 1, r.server.Executions("n"))
			require.Equal(t, uint64(1), r.Stats().Cuts)
		})
	})
}

// The engine needs RemoteAddr only for reporting. A panic in it must not leave the engine's lock
// held or make the connection unusable.
func TestRemoteAddrPanicKeepsConnection(t *testing.T) {
	c := &hookConn{onRemoteAddr: func() { panic("no address") }}
	bubble(t, setup{Wrap: firstOnly(c), Engine: fdengine.Options{Observer: &events{}}}, func(t *testing.T, r *rig) {
		require.NoError(t, r.Do(bg, scripted.Echo("a")))
		require.NoError(t, r.Do(bg, scripted.Echo("b")))
		require.Equal(t, 1, r.server.Conns())
		synctest.Wait()
		require.NotZero(t, r.Stats().Panics)
	})
}

// miscountConn is a net.Conn that returns a wrong byte count from one Read or Write after armed is
// set.
type miscountConn struct {
	net.Conn
	read, write int // added to the true byte count
	armed       atomic.Bool
}

func (l *miscountConn) Read(b []byte) (int, error) {
	n, err := l.Conn.Read(b)
	if l.read != 0 && l.armed.CompareAndSwap(true, false) {
		n += l.read
	}
	return n, err
}

func (l *miscountConn) Write(b []byte) (int, error) {
	n, err := l.Conn.Write(b)
	if l.write != 0 && l.armed.CompareAndSwap(true, false) {
		n += l.write
	}
	return n, err
}

func TestWrongByteCountCutsConnection(t *testing.T) {
	for _, l := range []*miscountConn{{read: 1 << 20}, {read: -1 << 20}, {write: 1}, {write: -1}, {write: -1 << 20}} {
		wrap := func(c net.Conn) net.Conn {
			if l.Conn != nil {
				return c
			}
			l.Conn = c
			return l
		}
		s := script{"n": always(scripted.Delay(time.Millisecond))}
		bubble(t, setup{Wrap: wrap, Server: s.options()}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Ping(bg))
			synctest.Wait()
			o := &outcomes{}
			n := scripted.Echo("n")
			p := scripted.ReplayEcho("p")
			l.armed.Store(true)
			submitAll(t, r, o, n, p)
			pass(time.Second)
			failed(t, o, n, carry.MaybeExecuted)
			ok(t, o, p)
			require.Equal(t, uint64(1), r.Stats().Cuts)
		})
	}
}

func TestBlockedConnCloseDoesNotStallEngine(t *testing.T) {
	var free chan struct{}
	wrap := func(c net.Conn) net.Conn { return &hookConn{Conn: c, closing: func() { <-free }} }
	s := script{"slow": always(scripted.Stall())}
	bubble(t, setup{Server: s.options(), Wrap: wrap, Engine: fdengine.Options{ReadTimeout: time.Second}}, func(t *testing.T, r *rig) {
		free = make(chan struct{})
		o := &outcomes{}
		slow := scripted.Echo("slow")
		q := scripted.Echo("q")
		p := scripted.Echo("p")
		submitAll(t, r, o, slow)
		pass(2 * time.Second) // ReadTimeout expires, and the connection's Close blocks
		q.Traits.Timeout = time.Second
		require.InDelta(t, 1, took(func() { failsAs(t, r.Do(bg, q), carry.NotSent, fdengine.ErrTimeout) }).Seconds(), 0.1)
		submitAll(t, r, o, p)
		require.NoError(t, r.Close())
		pass(200 * time.Millisecond)
		failed(t, o, p, carry.NotSent, fdengine.ErrClosed)
		failed(t, o, slow, carry.MaybeExecuted)
		close(free)
		<-r.Done()
	})
}

// exactWriteConn is a net.Conn whose ExactWrite method calls crash.
type exactWriteConn struct {
	net.Conn
	crash func()
}

func (c *exactWriteConn) ExactWrite() bool { c.crash(); return true }

// A panic or Goexit in a connection's ExactWrite must not terminate the engine's goroutine.
func TestExactWritePanicIsContained(t *testing.T) {
	forEachCrash(t, func(t *testing.T, crash func()) {
		bubble(t, setup{Wrap: func(c net.Conn) net.Conn { return &exactWriteConn{c, crash} }}, func(t *testing.T, r *rig) {
			require.NoError(t, r.Do(bg, scripted.Echo("a")))
			r.conn(0).Out().CutAfter(3, memnet.Cut{})
			failsAs(t, r.Do(bg, scripted.Echo("b")), carry.MaybeExecuted) // its byte counts are not trusted
		})
	})
}
