package lease

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/retry"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const maxOutage = 10 * time.Second

// fixture is a Pool that allows one loan of each Kind. It connects to an in-memory peer that never
// replies.
type fixture struct {
	*Pool
	addr             atomic.Value          // the string that Find returns
	fault            atomic.Pointer[error] // the error that dials return; memnet.ErrBlackHole makes them hang
	onConnect        func(context.Context) // may be nil
	dials, refreshes atomic.Int32
}

// withPool runs f in a synctest bubble. Afterwards the pool must stop with no connection open.
func withPool(t *testing.T, f func(t *testing.T, p *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		p := new(fixture)
		p.addr.Store("old")
		conns, err := pool.New(pool.Options{
			Find:     func(context.Context, bool) (string, error) { return p.addr.Load().(string), nil },
			DialFunc: p.connect, DialTimeout: -1,
			OnConnect: func(ctx context.Context, _ *pool.Conn) error {
				if p.onConnect != nil {
					p.onConnect(ctx)
				}
				return nil
			},
		})
		require.NoError(t, err)
		p.Pool = New(Options{
			Conns: conns, Blocking: 1, Lent: 1,
			Dialed: func(error) { p.dials.Add(1) }, Refresh: func() { p.refreshes.Add(1) },
		})
		defer func() {
			p.Close()
			p.Kill()
			p.Wait()
			<-conns.Done()
			require.Zero(t, conns.Stats().Open)
		}()
		f(t, p)
	})
}

func (p *fixture) connect(ctx context.Context, _, _ string) (net.Conn, error) {
	switch err := p.fault.Load(); {
	case err == nil || *err == nil:
		client, _ := memnet.Pipe(memnet.Options{})
		return client, nil
	case *err == memnet.ErrBlackHole:
		<-ctx.Done()
		return nil, ctx.Err()
	default:
		return nil, *err
	}
}

func (p *fixture) failDials(err error) { p.fault.Store(&err) }

func (p *fixture) move() {
	p.addr.Store("new")
	p.Conns.Moved("new", false)
}

// take borrows a connection, and fails the test if it cannot.
func (p *fixture) take(t *testing.T, kind Kind) *Loan {
	loan, err := p.Take(t.Context(), newCall(), kind)
	require.NoError(t, err)
	return &loan
}

func newCall() *retry.Record { return &retry.Record{MaxOutage: maxOutage} }

func timeout(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func requireNotSent(t *testing.T, err error, causes ...error) {
	t.Helper()
	require.Equal(t, fdengine.NotSent, fdengine.FateOf(err), "%v", err)
	for _, cause := range causes {
		require.ErrorIs(t, err, cause)
	}
}

// closedWithin reports whether conn is closed within d. It blocks in Read to find out.
func closedWithin(conn *pool.Conn, d time.Duration) bool {
	_ = conn.SetReadDeadline(time.Now().Add(d)) // fails if conn is closed, but then Read fails too
	_, err := conn.Read(make([]byte, 1))
	e, ok := err.(net.Error)
	return !ok || !e.Timeout()
}

// shard implements Shard.
type shard struct{ empty, closing atomic.Bool }

func (s *shard) OwnsSlots() bool      { return !s.empty.Load() }
func (s *shard) ClusterClosing() bool { return s.closing.Load() }
