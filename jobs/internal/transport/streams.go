package transport

import (
	"context"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// target is the key under which Raft pools connections, so that a connection to one node is never
// reused for another at the same address.
func target(id raft.ServerID, addr raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(id) + "@" + addr
}

// streams is a raft.StreamLayer whose connections all close with it.
type streams struct {
	o        Options
	accepted chan net.Conn
	ctx      context.Context
	cancel   context.CancelFunc
	mu       struct {
		sync.Mutex
		incoming map[net.Conn]bool
	}
}

func newStreams(o Options) *streams {
	s := &streams{o: o, accepted: make(chan net.Conn)}
	s.mu.incoming = map[net.Conn]bool{}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

type stream struct {
	net.Conn
	closed func()
	long   bool // the deadline is more than maxStall away
}

// maxStall ends a snapshot transfer that makes no progress. Raft's own deadline is hours per gigabyte.
const maxStall = time.Minute

func (c *stream) SetDeadline(t time.Time) error {
	c.long = time.Until(t) > maxStall
	return c.Conn.SetDeadline(t)
}

func (c *stream) Write(b []byte) (int, error) {
	if c.long {
		_ = c.SetWriteDeadline(time.Now().Add(maxStall))
	}
	return c.Conn.Write(b)
}

func (c *stream) Close() error {
	defer c.closed()
	return c.Conn.Close()
}

func (s *streams) own(conn net.Conn, closed func()) net.Conn {
	stop := context.AfterFunc(s.ctx, func() { _ = conn.Close() })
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
	case s.accepted <- s.own(conn, closed):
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

func (s *streams) Accept() (net.Conn, error) {
	select {
	case conn := <-s.accepted:
		return conn, nil
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (s *streams) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	node, addr, _ := strings.Cut(string(to), "@")
	conn, err := s.o.Dial(ctx, node, addr)
	if err != nil {
		return nil, err
	}
	return s.own(conn, func() {}), nil
}

func (s *streams) Close() error {
	s.cancel()
	return nil
}

func (s *streams) Addr() net.Addr { return address(s.o.Addr) }

type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }
