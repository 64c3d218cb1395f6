package transport

import (
	"context"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// target returns the key under which Raft pools connections. It includes the node id, so that a
// connection to one node is never reused for another at the same address.
func target(id raft.ServerID, addr raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(id) + "@" + addr
}

// streams is a raft.StreamLayer. Closing it closes all its connections.
type streams struct {
	o        Options
	progress func(raft.ServerID) Progress
	received atomic.Uint64 // bytes received in large requests, over all accepted connections
	accepted chan net.Conn
	ctx      context.Context
	cancel   context.CancelFunc
	mu       struct {
		sync.Mutex
		incoming     map[net.Conn]bool
		dialed       context.Context // canceling it closes all outgoing connections
		cancelDialed context.CancelFunc
	}
}

func newStreams(o Options, progress func(raft.ServerID) Progress) *streams {
	s := &streams{o: o, progress: progress, accepted: make(chan net.Conn)}
	s.mu.incoming = map[net.Conn]bool{}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.mu.dialed, s.mu.cancelDialed = context.WithCancel(s.ctx)
	return s
}

type stream struct {
	net.Conn
	closed func()
}

func (c *stream) Close() error {
	defer c.closed()
	return c.Conn.Close()
}

// closeWithContext returns a wrapper of conn, and closes conn when ctx is done. If the wrapper is
// closed before then, it runs the callback argument.
func closeWithContext(ctx context.Context, conn net.Conn, closed func()) net.Conn {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	return &stream{Conn: conn, closed: func() {
		if stop() {
			closed()
		}
	}}
}

func (s *streams) offer(conn net.Conn, from string) {
	s.mu.Lock()
	s.mu.incoming[conn] = true
	s.mu.Unlock()
	closed := func() {
		s.mu.Lock()
		delete(s.mu.incoming, conn)
		s.mu.Unlock()
		s.o.Hangup(from)
	}
	select {
	case s.accepted <- closeWithContext(s.ctx, &incoming{Conn: conn, received: &s.received}, closed):
	case <-s.ctx.Done():
	}
}

// closeAccepted closes every incoming connection, since Raft does not reveal which one carries an
// RPC. The other nodes reconnect.
func (s *streams) closeAccepted() {
	s.mu.Lock()
	all := slices.Collect(maps.Keys(s.mu.incoming))
	s.mu.Unlock()
	for _, conn := range all {
		_ = conn.Close()
	}
}

// closeDialed closes every outgoing connection.
func (s *streams) closeDialed() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.cancelDialed()
	s.mu.dialed, s.mu.cancelDialed = context.WithCancel(s.ctx)
}

func (s *streams) Accept() (net.Conn, error) {
	select {
	case conn := <-s.accepted:
		return conn, nil
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (s *streams) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	s.mu.Lock()
	dialed := s.mu.dialed
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(dialed, timeout)
	defer cancel()
	node, addr, _ := strings.Cut(string(to), "@")
	conn, err := s.o.Dial(ctx, node, addr)
	if err != nil {
		return nil, err
	}
	return newOutgoing(closeWithContext(dialed, conn, func() {}), func() Progress { return s.progress(raft.ServerID(node)) }), nil
}

func (s *streams) Close() error {
	s.cancel()
	return nil
}

func (s *streams) Addr() net.Addr { return address(s.o.Addr) }

type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }
