package pool_test

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/pool"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var errBoom = errors.New("boom")

// peer is an in-memory server that counts dials and open connections. Its dial method is a
// DialFunc.
type peer struct {
	mu struct {
		sync.Mutex
		fail    error      // if not nil, dial fails with this error
		remote  []net.Conn // the server's end of each connection, in dial order
		dials   int
		open    int // connections the pool has not closed
		maxOpen int // the most connections that were open at once
	}
}

func (s *peer) dial(context.Context, string, string) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.dials++
	if s.mu.fail != nil {
		return nil, s.mu.fail
	}
	near, far := net.Pipe()
	s.mu.remote = append(s.mu.remote, far)
	s.mu.open++
	s.mu.maxOpen = max(s.mu.maxOpen, s.mu.open)
	return &countedConn{Conn: near, peer: s}, nil
}

func (s *peer) failWith(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.fail = err
}

func (s *peer) dials() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.dials
}

func (s *peer) open() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.open
}

func (s *peer) maxOpen() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.maxOpen
}

// countedConn is a connection that decrements its peer's count of open connections on the first
// Close.
type countedConn struct {
	net.Conn
	peer *peer
	once sync.Once
}

func (c *countedConn) Close() error {
	c.once.Do(func() {
		c.peer.mu.Lock()
		defer c.peer.mu.Unlock()
		c.peer.mu.open--
	})
	return c.Conn.Close()
}

// newPool returns a pool that is closed when the test finishes. It supplies an Addr if o needs one.
func newPool(t testing.TB, o pool.Options) *pool.Pool {
	t.Helper()
	if o.Addr == "" && o.Find == nil {
		o.Addr = "peer.test:1"
	}
	p, err := pool.New(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	return p
}

func lease(t testing.TB, p *pool.Pool) *pool.Conn {
	t.Helper()
	c, err := p.Lease(context.Background())
	require.NoError(t, err)
	require.NotNil(t, c)
	return c
}

// fakeHandshake provides a Handshake hook that numbers the sessions 1, 2, ... and records the
// Dial.Fence of each call.
type fakeHandshake struct {
	mu struct {
		sync.Mutex
		last   int
		fences [][]any
		fail   error
	}
}

func (n *fakeHandshake) handshake(_ context.Context, d *pool.Dial) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.fences = append(n.mu.fences, d.Fence)
	if n.mu.fail != nil {
		return n.mu.fail
	}
	n.mu.last++
	d.Conn.Session = n.mu.last
	return nil
}

func (n *fakeHandshake) failWith(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.fail = err
}

// lastFence returns the Dial.Fence of the most recent handshake.
func (n *fakeHandshake) lastFence() []any {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.fences[len(n.mu.fences)-1]
}

// leaseResult is the result of a Lease call that ran on another goroutine.
type leaseResult struct {
	c   *pool.Conn
	err error
}

func leaseAsync(ctx context.Context, p *pool.Pool) <-chan leaseResult {
	ch := make(chan leaseResult, 1)
	go func() {
		c, err := p.Lease(ctx)
		ch <- leaseResult{c, err}
	}()
	return ch
}

func leaseMany(t testing.TB, p *pool.Pool, n int) (conns []*pool.Conn) {
	t.Helper()
	for range n {
		conns = append(conns, lease(t, p))
	}
	return conns
}

func putAll(p *pool.Pool, conns []*pool.Conn) {
	for _, c := range conns {
		p.Put(c)
	}
}
