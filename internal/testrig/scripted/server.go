// Package scripted is a fake server whose behaviour a test scripts. It logs every request and
// counts the executions of each token. The package also has a matching command, protocol and
// leaser, so that the engine can be tested without a binding. The server depends on RESP framing
// only, not on the engine under test.
//
// A request is an array of bulk strings: VERB TOKEN ARGS... Executing it increments the token's
// count and replies with the token as a bulk string. The server runs over any net.Conn, such as TCP
// or internal/testrig/memnet inside a testing/synctest bubble. For tests only.
package scripted

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"
)

// Options configure a Server. With the zero value, it executes and answers every request.
type Options struct {
	Transactions bool // treat MULTI and EXEC as Redis does, not as ordinary commands

	// Script chooses the action for each request other than a handshake verb. It runs on the
	// connection's goroutine with no lock held, and blocks that connection's later requests. If
	// Script is nil or returns the zero Action, the request is executed and answered.
	Script func(c *ServerConn, req Request) Action

	// Handshake maps each connection setup verb to its raw reply; nil means DefaultHandshake. These
	// verbs do not count as executions. CLIENT ID and CLIENT KILL ID have built-in replies, in
	// which a connection's id is its index + 1.
	Handshake map[string]string

	// ClientAddrs makes CLIENT INFO report an address. Without one, the Redis client does not fence
	// its abandoned connections with CLIENT KILL.
	ClientAddrs bool

	// OnHandshake is like Script, but is called for handshake verbs.
	OnHandshake func(c *ServerConn, req Request) Action

	// OnEmptyLine, if not nil, makes the server skip empty lines between requests, and is called for each
	// by the goroutine that reads. Otherwise they are a protocol error.
	OnEmptyLine func(c *ServerConn)

	// ReadAhead limits the requests per connection that have been read but not handled. A single
	// read may exceed the limit. Zero means no limit. If it is negative, the server does not read
	// while it has a request to handle or a reply to write.
	ReadAhead int
}

// DefaultHandshake returns a new copy of the replies used when Options.Handshake is nil.
func DefaultHandshake() map[string]string {
	const ok = "+OK\r\n"
	return map[string]string{"PING": "+PONG\r\n", "HELLO": ok, "AUTH": ok, "SELECT": ok, "CLIENT": ok, "ASKING": ok}
}

// Server handles requests as its script directs. It is safe for concurrent use. A script may call
// any method except Close.
type Server struct {
	o  Options
	wg sync.WaitGroup
	mu struct {
		sync.Mutex
		closed    bool
		listeners []net.Listener
		conns     []*ServerConn // all accepted connections, including closed ones, by index

		freezeReads, freezeExec, freezeReplies bool
		refuseConns                            bool
		refuseAll                              string

		executed  map[string]int
		seen      map[string]int
		order     []string
		arrivals  int
		maxUnansw int
		changes   uint64
	}
	changed *sync.Cond // broadcast whenever mu.changes is incremented
}

// New returns a server with no listener. A test that uses a synctest bubble must call New inside
// it. The caller must close the server.
func New(o Options) *Server {
	if o.Handshake == nil {
		o.Handshake = DefaultHandshake()
	}
	s := &Server{o: o}
	s.changed = sync.NewCond(&s.mu.Mutex)
	s.mu.executed, s.mu.seen = map[string]int{}, map[string]int{}
	return s
}

// ListenTCP starts a server on a free port of 127.0.0.1 and returns it with its address.
func ListenTCP(o Options) (*Server, string, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, "", err
	}
	s := New(o)
	s.Serve(l)
	return s, l.Addr().String(), nil
}

// Serve accepts connections from l in a new goroutine until the server or l is closed. Closing the
// server closes l.
func (s *Server) Serve(l net.Listener) {
	s.mu.Lock()
	closed := s.mu.closed
	if !closed {
		s.mu.listeners = append(s.mu.listeners, l)
		s.wg.Add(1)
	}
	s.mu.Unlock()
	if closed {
		_ = l.Close()
		return
	}
	go func() {
		defer s.wg.Done()
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			s.ServeConn(nc)
		}
	}()
}

// ServeConn serves nc in the background. The server takes ownership of nc.
func (s *Server) ServeConn(nc net.Conn) {
	s.mu.Lock()
	if s.mu.closed || s.mu.refuseConns {
		s.mu.Unlock()
		_ = nc.Close()
		return
	}
	c := newConn(s, nc, len(s.mu.conns))
	s.mu.conns = append(s.mu.conns, c)
	s.wg.Add(2)
	s.changeLocked()
	s.mu.Unlock()
	go func() { defer s.wg.Done(); c.read() }()
	go func() { defer s.wg.Done(); c.serve() }()
}

// Close closes all listeners and connections and waits for their goroutines. A blocking script must
// therefore return when ServerConn.Done is closed. A second Close only waits.
func (s *Server) Close() error {
	s.mu.Lock()
	s.mu.closed = true
	listeners := s.mu.listeners
	s.mu.listeners = nil
	s.mu.Unlock()
	var errs []error
	for _, l := range listeners {
		if err := l.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	s.CloseConns()
	s.wg.Wait()
	return errors.Join(errs...)
}

// Until blocks until f returns true. It calls f, with no lock held, after every request, execution,
// and opened or closed connection. If ctx is done first, Until returns its error.
func (s *Server) Until(ctx context.Context, f func() bool) error {
	stop := context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.changeLocked()
	})
	defer stop()
	for {
		s.mu.Lock()
		seen := s.mu.changes
		s.mu.Unlock()
		if f() {
			return nil
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		s.mu.Lock()
		for s.mu.changes == seen {
			s.changed.Wait()
		}
		s.mu.Unlock()
	}
}

func (s *Server) changeLocked() {
	s.mu.changes++
	s.changed.Broadcast()
}

// FreezeReads pauses or resumes reading. While paused, requests stay in the client's and the
// network's buffers. A read in progress may still consume one chunk, which is parsed after reading
// resumes.
func (s *Server) FreezeReads(on bool) { s.set(func() { s.mu.freezeReads = on }) }

// FreezeExec pauses or resumes request handling. Requests are still read and logged.
func (s *Server) FreezeExec(on bool) { s.set(func() { s.mu.freezeExec = on }) }

// FreezeReplies pauses or resumes the writing of replies. Requests are still executed.
func (s *Server) FreezeReplies(on bool) { s.set(func() { s.mu.freezeReplies = on }) }

// RefuseConns sets whether new connections are closed as soon as they are accepted.
func (s *Server) RefuseConns(on bool) { s.set(func() { s.mu.refuseConns = on }) }

// RefuseAll makes the server reject every request, including the handshake, with an error line such
// as "LOADING soon". Requests are neither executed nor passed to the script. An empty line restores
// normal handling.
func (s *Server) RefuseAll(line string) { s.set(func() { s.mu.refuseAll = line }) }

func (s *Server) set(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	for _, c := range s.mu.conns {
		c.changed.Broadcast()
	}
}

// CloseConns closes all connections and discards their unexecuted requests.
func (s *Server) CloseConns() { s.each((*ServerConn).Close) }

// ResetConns is like CloseConns, but resets the connections.
func (s *Server) ResetConns() { s.each((*ServerConn).Reset) }

func (s *Server) each(f func(*ServerConn)) {
	s.mu.Lock()
	conns := slices.Clone(s.mu.conns)
	s.mu.Unlock()
	for _, c := range conns {
		f(c)
	}
}

// clock returns the timestamp for a logged request. Inside a synctest bubble it is fake time.
func clock() time.Time { return time.Now() }
