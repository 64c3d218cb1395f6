package pool_test

import (
	"context"
	"io"
	"net"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/panics"
	"github.com/fdengine/fullduplex/pool"
)

// faultyConn is a connection whose methods a test can override. It is not a socket, so the pool
// checks it with a short read instead of a peek.
type faultyConn struct {
	net.Conn
	read        func([]byte) (int, error)
	closing     func() error
	deadline    func(time.Time) error
	setDeadline func(time.Time) error
}

func (m *faultyConn) Read(b []byte) (int, error) {
	if m.read != nil {
		return m.read(b)
	}
	return m.Conn.Read(b)
}

func (m *faultyConn) Close() error {
	if m.closing != nil {
		defer func() { _ = m.Conn.Close() }()
		return m.closing()
	}
	return m.Conn.Close()
}

func (m *faultyConn) SetReadDeadline(t time.Time) error {
	if m.deadline != nil {
		return m.deadline(t)
	}
	return m.Conn.SetReadDeadline(t)
}

func (m *faultyConn) SetDeadline(t time.Time) error {
	if m.setDeadline != nil {
		return m.setDeadline(t)
	}
	return m.Conn.SetDeadline(t)
}

// faultyPool returns a pool whose first connection is wrapped in m. Later connections are not
// wrapped.
func faultyPool(t *testing.T, s *peer, m *faultyConn, o pool.Options) *pool.Pool {
	o.DialFunc = func(ctx context.Context, n, a string) (net.Conn, error) {
		c, err := s.dial(ctx, n, a)
		if err != nil || m.Conn != nil {
			return c, err
		}
		m.Conn = c
		return m, nil
	}
	return newPool(t, o)
}

// A panic in a connection's Close or deadline methods is returned as an error, and the connection
// is still closed. The engine calls these methods on its own goroutines, where an unrecovered panic
// would crash the program.
func TestPanicInCloseOrDeadlineIsContained(t *testing.T) {
	for name, closeFunc := range map[string]func() error{
		"panic":  func() error { panic(errBoom) },
		"goexit": func() error { runtime.Goexit(); return nil },
	} {
		t.Run("Close "+name, func(t *testing.T) {
			s, m := &peer{}, &faultyConn{closing: closeFunc}
			p := faultyPool(t, s, m, pool.Options{Size: 1})
			c := lease(t, p)
			var pe *panics.Error
			require.ErrorAs(t, c.Abort(), &pe)
			require.Equal(t, "conn.Close", pe.Boundary)
			p.Remove(c, nil)
			require.Zero(t, s.open())
			p.Put(lease(t, p))
			require.Equal(t, 1, p.Stats().Open)
		})
	}
	t.Run("deadline", func(t *testing.T) {
		s := &peer{}
		panicking := func(time.Time) error { panic(errBoom) }
		m := &faultyConn{deadline: panicking}
		p := faultyPool(t, s, m, pool.Options{Size: 1})
		c := lease(t, p)
		require.NoError(t, c.SetWriteDeadline(time.Time{}))
		m.setDeadline = panicking
		for _, set := range []func(time.Time) error{c.SetReadDeadline, c.SetDeadline} {
			require.ErrorIs(t, set(time.Time{}), errBoom)
		}
		require.Zero(t, s.open(), "nobody waits for a deadline that was not set")
		p.Put(c)
		require.Equal(t, map[pool.Reason]uint64{pool.ReasonUnfit: 1}, p.Stats().Removed)
		require.Zero(t, p.Stats().Open)
	})
}

func TestLeaseSkipsConnWhosePeekFails(t *testing.T) {
	for name, c := range map[string]struct {
		disrupt func(m *faultyConn)
		reason  pool.Reason
	}{
		"its deadline cannot be set": {func(m *faultyConn) { m.deadline = func(time.Time) error { return errBoom } }, pool.ReasonUnfit},
		"it reads nothing":           {func(m *faultyConn) { m.read = func([]byte) (int, error) { return 0, nil } }, pool.ReasonUnfit},
		"its read fails":             {func(m *faultyConn) { m.read = func([]byte) (int, error) { return 0, errBoom } }, pool.ReasonUnfit},
		"its read panics":            {func(m *faultyConn) { m.read = func([]byte) (int, error) { panic(errBoom) } }, pool.ReasonUnfit},
		"its error panics":           {func(m *faultyConn) { m.read = func([]byte) (int, error) { return 0, typedNil() } }, pool.ReasonUnfit},
		"it is at its end":           {func(m *faultyConn) { m.read = func([]byte) (int, error) { return 0, io.EOF } }, pool.ReasonPeerClosed},
	} {
		t.Run(name, func(t *testing.T) {
			s, m := &peer{}, &faultyConn{}
			p := faultyPool(t, s, m, pool.Options{Size: 1})
			first := lease(t, p)
			p.Put(first)
			c.disrupt(m)
			next := lease(t, p)
			require.NotSame(t, first.Conn, next.Conn)
			require.Equal(t, map[pool.Reason]uint64{c.reason: 1}, p.Stats().Removed)
			require.Equal(t, 1, s.open())
			p.Put(next)
			require.Equal(t, 1, p.Stats().Open)
		})
	}
}

// A connection is closed if the pool is closed while Lease is checking it or Put is running OnPut.
func TestCloseDuringLeaseOrPutClosesConn(t *testing.T) {
	for name, read := range map[string]func() (int, error){
		"alive": func() (int, error) { return 0, errTimeout{} },
		"dead":  func() (int, error) { return 0, io.EOF },
	} {
		t.Run("Lease "+name, func(t *testing.T) {
			s, m := &peer{}, &faultyConn{}
			p := faultyPool(t, s, m, pool.Options{})
			p.Put(lease(t, p))
			m.read = func([]byte) (int, error) { _ = p.Close(); return read() }
			_, err := p.Lease(context.Background())
			require.ErrorIs(t, err, pool.ErrClosed)
			<-p.Done()
			require.Zero(t, s.open())
			require.Zero(t, p.Stats().Open)
		})
	}
	t.Run("Put", func(t *testing.T) {
		s, m := &peer{}, &faultyConn{setDeadline: func(time.Time) error { return nil }, closing: func() error { return nil }}
		var p *pool.Pool
		p = faultyPool(t, s, m, pool.Options{OnPut: func(*pool.Conn) error { return p.Close() }})
		p.Put(lease(t, p))
		<-p.Done()
		require.Zero(t, s.open())
		require.Zero(t, p.Stats().Open)
		require.Equal(t, map[pool.Reason]uint64{pool.ReasonFailed: 1}, p.Stats().Removed)
	})
}

// errTimeout is a timeout error that does not match os.ErrDeadlineExceeded. Some connections return
// such an error when a read deadline expires.
type errTimeout struct{}

func (errTimeout) Error() string { return "deadline" }
func (errTimeout) Timeout() bool { return true }

func TestPeekAcceptsCustomTimeoutError(t *testing.T) {
	s, m := &peer{}, &faultyConn{read: func([]byte) (int, error) { return 0, &net.OpError{Op: "read", Err: errTimeout{}} }}
	p := faultyPool(t, s, m, pool.Options{})
	p.Put(lease(t, p))
	p.Put(lease(t, p))
	require.Equal(t, uint64(1), p.Stats().Reuses)

	m.read = func([]byte) (int, error) { return 0, syscall.ETIMEDOUT }
	p.Put(lease(t, p))
	require.Equal(t, map[pool.Reason]uint64{pool.ReasonUnfit: 1}, p.Stats().Removed, "the kernel gave it up")
}
