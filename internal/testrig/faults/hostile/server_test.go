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

// dialect is what a server speaks.
type dialect interface {
	// next cuts one request off the start of buf; n = 0: it is not whole.
	next(buf []byte) (words []string, n int)
	// handle carries a request out and answers it. greeted: it is the one that ends a handshake.
	handle(c *conn, words []string) (reply string, greeted bool)
}

// server knows what reached it: it keeps every byte of every connection, and carries a request out the moment its last
// byte is there, in order, whether or not somebody still waits for the answer. It is honest but where its hooks say.
type server struct {
	dialect
	tls     *tls.Config
	read    int                                  // bytes of one read; 0 = 64 KiB
	greeted func(c *conn) (hold <-chan struct{}) // before the answer that ends a handshake; hold: read nothing until it is closed
	welcome func(c *conn)                        // in place of the first answer of the first connection
	turn    int                                  // the command of the first connection, counted from 1, that
	evil    func(c *conn, reply string)          // is shown in place of being answered
	over    chan struct{}                        // closed when the story is
	wg      sync.WaitGroup
	mu      struct {
		sync.Mutex
		conns []*conn
	}
}

// conn is one connection of a server. Its goroutine owns what it noted until the server has been waited for.
type conn struct {
	*server
	net.Conn              // what is spoken on
	raw      *memnet.Conn // below TLS
	index    int

	got   []byte   // all that was read
	hello int      // bytes of got that were the handshake; -1: it did not end
	marks []mark   // one per request
	ran   []string // what was carried out, in order; guarded by the server's lock

	multi  bool // between MULTI and EXEC
	queued []string
	tube   string
	killed atomic.Bool
}

// mark is how many bytes had been received and answered when a request was done.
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
	mute, back, turn := false, 0, 0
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
			case greeted && c.hello >= 0 && c.index > 0: // the last one counts: whom a handshake failed with is asked for less at first
				c.hello = at
			case c.hello >= 0:
				if turn++; c.index == 0 && turn == c.turn {
					c.evil(c, reply)
					c.drain()
					return
				}
			case greeted:
				if c.hello = at; c.greeted != nil {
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

// run notes that a command was carried out.
func (c *conn) run(token string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ran = append(c.ran, token)
}

// drain reads until the client, or the story, ends.
func (c *conn) drain() { _, _ = io.Copy(io.Discard, c.raw) }

// say writes text; false: the client is gone.
func (c *conn) say(text string) bool {
	_, err := io.WriteString(c, text)
	return err == nil
}

// pause waits; false: the story is over.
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

// conn is the i-th connection, from 0.
func (s *server) conn(i int) *conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.conns[i]
}

// times is how often a token was carried out.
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

// kill ends a connection by its number, counted from 1: nothing more of it is carried out.
func (s *server) kill(id int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if id < 1 || id > len(s.mu.conns) || s.mu.conns[id-1].killed.Swap(true) {
		return false
	}
	return s.mu.conns[id-1].raw.Close() == nil
}

// wait ends the server and returns its connections.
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

// prefixed puts something behind the next thing that is written, in one piece.
type prefixed struct {
	net.Conn
	behind string
}

func (c *prefixed) Write(b []byte) (int, error) {
	if c.behind == "" {
		return c.Conn.Write(b)
	}
	n, err := c.Conn.Write(append(b[:len(b):len(b)], c.behind...))
	c.behind = ""
	return min(n, len(b)), err
}
