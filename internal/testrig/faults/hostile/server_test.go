package hostile

import (
	"cmp"
	"crypto/tls"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// dialect is the protocol of a fake server.
type dialect interface {
	// next parses the first request in buf. n is its length, or 0 if it is incomplete.
	next(buf []byte) (words []string, n int)
	// handle executes a request and returns its reply. greeted reports whether the request ends a
	// handshake.
	handle(c *conn, words []string) (reply string, greeted bool)
}

// server is a fake server that records every byte of every connection. It executes each request, in
// order, as soon as its last byte arrives, even if the client has disconnected. It behaves
// correctly unless a hook is set.
type server struct {
	dialect
	tls     *tls.Config
	read    int                                  // size of the read buffer in bytes; 0 means 64 KiB
	greeted func(c *conn) (hold <-chan struct{}) // called before the last handshake reply; reading then pauses until the returned channel is closed
	welcome func(c *conn)                        // called instead of sending the first reply on the first connection
	turn    int                                  // the command on the first connection, counted from 1, whose reply the evil hook replaces
	evil    func(c *conn, reply string)          // called instead of sending the reply to the command that the turn field selects
	over    chan struct{}                        // closed when the server shuts down
	wg      sync.WaitGroup
	mu      struct {
		sync.Mutex
		conns []*conn
	}
}

// conn is one connection of a server. Its goroutine owns the recorded data until server.wait
// returns.
type conn struct {
	*server
	net.Conn              // raw, or the TLS connection on top of it
	raw      *memnet.Conn // the underlying connection, without TLS
	index    int

	got   []byte   // all bytes read
	hello int      // length of the handshake in got; -1 if it did not complete
	marks []mark   // one per request
	ran   []string // identifying strings of the executed commands, in order; guarded by server.mu

	multi  bool // between MULTI and EXEC
	queued []string
	tube   string
	killed atomic.Bool
}

// mark holds the total request and reply bytes of a connection at the end of one request.
type mark struct{ got, back int }

func (s *server) serve(l net.Listener) {
	s.over = make(chan struct{})
	s.wg.Go(func() {
		for {
			nc, err := l.Accept()
			if err != nil {
				return
			}
			c := &conn{server: s, Conn: nc, raw: nc.(*memnet.Conn), hello: -1, tube: "default"}
			if s.tls != nil {
				c.Conn = tls.Server(nc, s.tls)
			}
			s.mu.Lock()
			c.index = len(s.mu.conns)
			s.mu.conns = append(s.mu.conns, c)
			s.mu.Unlock()
			s.wg.Go(c.talk)
		}
	})
}

func (c *conn) talk() {
	defer c.raw.Close()
	chunk := make([]byte, cmp.Or(c.read, 64<<10))
	mute := false
	back := 0
	turn := 0
	for at := 0; ; {
		n, err := c.Read(chunk)
		c.got = append(c.got, chunk[:n]...)
		for !c.killed.Load() {
			words, n := c.next(c.got[at:])
			if n == 0 {
				break
			}
			at += n
			if c.index == 0 && c.welcome != nil {
				c.welcome(c)
				c.drain()
				return
			}
			reply, greeted := c.handle(c, words)
			back += len(reply)
			c.marks = append(c.marks, mark{at, back})
			var hold <-chan struct{}
			switch {
			case greeted && c.hello >= 0 && c.index > 0: // after a failed attempt the handshake has two steps; record the end of the last
				c.hello = at
			case c.hello >= 0:
				turn++
				if c.index == 0 && turn == c.turn {
					c.evil(c, reply)
					c.drain()
					return
				}
			case greeted:
				c.hello = at
				if c.greeted != nil {
					hold = c.greeted(c)
				}
			}
			if !mute {
				_, err := io.WriteString(c, reply)
				mute = err != nil
			}
			if hold != nil {
				<-hold
			}
		}
		if err != nil {
			return
		}
	}
}

// run records that a command was executed.
func (c *conn) run(token string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ran = append(c.ran, token)
}

// drain discards input until the client or the server closes the connection.
func (c *conn) drain() { _, _ = io.Copy(io.Discard, c.raw) }

// send writes text to the client and reports whether the write succeeded.
func (c *conn) send(text string) bool {
	_, err := io.WriteString(c, text)
	return err == nil
}

// pause sleeps for d. It returns false if the server shuts down first.
func (c *conn) pause(d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-c.over:
		return false
	}
}

// conn returns connection i, counted from 0.
func (s *server) conn(i int) *conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.conns[i]
}

// times returns how often the command that token identifies was executed.
func (s *server) times(token string) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.mu.conns {
		for _, ran := range c.ran {
			if ran == token {
				n++
			}
		}
	}
	return n
}

// kill closes connection id, counted from 1, and keeps its remaining requests from running. It
// reports whether it closed a connection.
func (s *server) kill(id int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if id < 1 || id > len(s.mu.conns) || s.mu.conns[id-1].killed.Swap(true) {
		return false
	}
	return s.mu.conns[id-1].raw.Close() == nil
}

// wait shuts the server down, waits for its goroutines, and returns its connections.
func (s *server) wait(l net.Listener) []*conn {
	close(s.over)
	_ = l.Close()
	s.mu.Lock()
	conns := s.mu.conns
	s.mu.Unlock()
	for _, c := range conns {
		_ = c.raw.Close()
	}
	s.wg.Wait()
	return conns
}

// appendingConn is a connection that appends extra bytes to its next write, so that both arrive
// together.
type appendingConn struct {
	net.Conn
	behind string
}

func (c *appendingConn) Write(b []byte) (int, error) {
	if c.behind == "" {
		return c.Conn.Write(b)
	}
	n, err := c.Conn.Write(append(b[:len(b):len(b)], c.behind...))
	c.behind = ""
	return min(n, len(b)), err
}
