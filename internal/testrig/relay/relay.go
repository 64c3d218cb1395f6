// Package relay is a TCP proxy on 127.0.0.1 that does harm on purpose. It stands between a client and a real server.
// What it keeps of a connection lies in a memnet.Pipe, and the faults of a connection are those of its two lanes. For
// tests only.
package relay

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"syscall"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// Relay is one listening address and the links accepted on it. Its methods may be called from any goroutine.
type Relay struct {
	addr   string
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // accept loops and links

	mu struct {
		sync.Mutex
		listener net.Listener // nil while connections are refused
		backend  string
		onLink   func(*Link)
		links    []*Link // those that live, oldest first
	}
}

// New listens on a free port and dials backend for each connection.
func New(backend string) (*Relay, error) {
	p := &Relay{addr: "127.0.0.1:0"}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.mu.backend = backend
	if err := p.Admit(); err != nil {
		return nil, err
	}
	p.addr = p.mu.listener.Addr().String()
	return p, nil
}

// Addr is where clients connect, host and port. It never changes.
func (p *Relay) Addr() string { return p.addr }

// SetBackend makes connections to come go to another address. Those that live stay where they are.
func (p *Relay) SetBackend(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.backend = addr
}

// OnLink makes f see each connection to come before a byte of it is forwarded, nil for nobody. f must not block.
func (p *Relay) OnLink(f func(*Link)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.onLink = f
}

// Refuse closes the listening socket, so that the kernel refuses who connects, until Admit. Links live on.
func (p *Relay) Refuse() {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.mu.listener.Close()
}

// Admit ends Refuse. The error says that the port was taken by somebody else meanwhile.
func (p *Relay) Admit() error {
	l, err := net.Listen("tcp", p.addr)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.listener = l
	p.wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			p.wg.Go(func() { p.serve(c.(*net.TCPConn)) })
		}
	})
	return nil
}

// Each calls f for each link that lives and returns them, oldest first.
func (p *Relay) Each(f func(*Link)) []*Link {
	p.mu.Lock()
	links := slices.Clone(p.mu.links)
	p.mu.Unlock()
	for _, l := range links {
		f(l)
	}
	return links
}

// Close resets all links, stops listening and returns when all goroutines of the proxy have ended.
func (p *Relay) Close() {
	p.Refuse()
	p.cancel()
	p.wg.Wait()
}

// serve is the life of one connection.
func (p *Relay) serve(client *net.TCPConn) {
	p.mu.Lock()
	backend := p.mu.backend
	p.mu.Unlock()
	server, err := new(net.Dialer).DialContext(p.ctx, "tcp", backend)
	if err != nil {
		reset(client)
		return
	}
	l := &Link{client: client, server: server.(*net.TCPConn), done: make(chan struct{})}
	l.near, l.far = memnet.Pipe(memnet.Options{})
	p.mu.Lock()
	p.mu.links = append(p.mu.links, l)
	onLink := p.mu.onLink
	p.mu.Unlock()
	if onLink != nil {
		onLink(l)
	}
	defer context.AfterFunc(p.ctx, func() { l.Reset(BothSides) })()
	l.run()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.links = slices.DeleteFunc(p.mu.links, func(o *Link) bool { return o == l })
}

// Direction is one way through a link, or both.
type Direction uint8

const (
	Requests Direction = 1 << iota // from the client to the server
	Replies                        // from the server to the client
	BothWays = Requests | Replies
)

// Side is one socket of a link, or both.
type Side uint8

const (
	Client    Side = 1 << iota // the socket that the client dialed
	Server                     // the socket that the proxy dialed
	BothSides = Client | Server
)

// Link is one connection through the proxy: two sockets, and a pipe between them. Its faults may be called from any
// goroutine, also after it has ended. An end of one side reaches the other as a FIN, behind what the pipe holds.
type Link struct {
	client, server *net.TCPConn
	near, far      *memnet.Conn
	done           chan struct{}
}

// Done is closed when both sockets are closed and the goroutines of the link have ended.
func (l *Link) Done() <-chan struct{} { return l.done }

// Lanes are the ways of d, to do harm to: requests, replies.
func (l *Link) Lanes(d Direction) (lanes []*memnet.Lane) {
	if d&Requests != 0 {
		lanes = append(lanes, l.near.Out())
	}
	if d&Replies != 0 {
		lanes = append(lanes, l.far.Out())
	}
	return lanes
}

// Cut ends the link the polite way, with a FIN to both sides. What the pipe holds is dropped.
func (l *Link) Cut() { l.near.Out().CutAfter(0, memnet.Cut{Drop: true}) }

// Reset ends sockets with a RST. To a side that is not named that is the end of the other.
func (l *Link) Reset(s Side) {
	if s&Client != 0 {
		reset(l.client)
	}
	if s&Server != 0 {
		reset(l.server)
	}
	if s == BothSides {
		l.Cut() // the pipe may be frozen
	}
}

// HalfClose sends a FIN behind what the pipe holds in direction d and swallows what comes later.
func (l *Link) HalfClose(d Direction) {
	if d&Requests != 0 {
		_ = l.near.CloseWrite()
	}
	if d&Replies != 0 {
		_ = l.far.CloseWrite()
	}
}

// Freeze stops a direction without closing anything. Nobody learns of a FIN or RST either.
func (l *Link) Freeze(d Direction) {
	for _, lane := range l.Lanes(d) {
		lane.Freeze()
	}
}

// Thaw ends Freeze: everything that was kept is delivered, also when the other side has closed meanwhile.
func (l *Link) Thaw(d Direction) {
	for _, lane := range l.Lanes(d) {
		lane.Thaw()
	}
}

func (l *Link) run() {
	var wg sync.WaitGroup
	for socket, pipe := range map[*net.TCPConn]*memnet.Conn{l.client: l.near, l.server: l.far} {
		wg.Go(func() {
			_, _ = io.Copy(pipe, socket)
			_ = pipe.CloseWrite()
			_, _ = io.Copy(io.Discard, socket) // what is said into a pipe that was cut
		})
		wg.Go(func() {
			if _, err := io.Copy(socket, pipe); errors.Is(err, syscall.ECONNRESET) {
				reset(socket)
			}
			_ = socket.CloseWrite()
			_, _ = io.Copy(io.Discard, pipe) // what is said to a socket that is gone
		})
	}
	wg.Wait()
	_ = l.client.Close()
	_ = l.server.Close()
	close(l.done)
}

// reset closes c with a RST, and without waiting for what was not sent.
func reset(c *net.TCPConn) {
	_ = c.SetLinger(0) // fails on a closed socket only
	_ = c.Close()
}
