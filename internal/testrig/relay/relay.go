// Package relay is a TCP proxy for tests. It sits between a client and a real server, and cuts,
// stalls, delays or rewrites their connections on request. [Trips] counts their round trips.
package relay

import (
	"context"
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// Options configure a [Relay].
type Options struct {
	// Direct copies from socket to socket, which is cheaper than the default of a memnet.Pipe
	// between them. A direct link has no lanes, so it cannot be frozen or half-closed. Both of its
	// sockets are closed when the server's stream ends.
	Direct bool
	// OnLink, if set, is called for each new link until the [Relay.OnLink] method replaces it.
	OnLink func(*Link)
}

// Relay is one listening address and the links accepted on it. It is safe for concurrent use.
type Relay struct {
	addr   string
	direct bool
	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // accept loops and links

	mu struct {
		sync.Mutex
		listener net.Listener // closed while connections are refused
		backend  string
		onLink   func(*Link)
		links    []*Link // open links, oldest first
	}
}

// Serve dials backend for each connection that the TCP listener l accepts. It does not block.
// Closing l has the effect of [Relay.Refuse].
func Serve(l net.Listener, backend string, o Options) *Relay {
	p := &Relay{addr: l.Addr().String(), direct: o.Direct}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.mu.backend, p.mu.onLink = backend, o.OnLink
	p.accept(l)
	return p
}

// New is [Serve] with the default options, on a loopback port that the kernel chooses.
func New(backend string) (*Relay, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	return Serve(l, backend, Options{}), nil
}

// Start is like [Serve], but closes the relay when the test ends. Its port stays reserved during
// [Relay.Refuse].
func Start(tb testing.TB, backend string, o Options) *Relay {
	tb.Helper()
	l, err := net.Listen("tcp", testserver.FreeAddr(tb))
	if err != nil {
		tb.Fatal(err)
	}
	p := Serve(l, backend, o)
	tb.Cleanup(p.Close)
	return p
}

// Addr returns the host and port that clients dial. It never changes.
func (p *Relay) Addr() string { return p.addr }

// SetBackend sends future connections to addr. Open links are not affected.
func (p *Relay) SetBackend(addr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.backend = addr
}

// OnLink calls f for each future link before any of its bytes is forwarded. f must not block. A
// nil f removes the callback.
func (p *Relay) OnLink(f func(*Link)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.onLink = f
}

// Refuse closes the listener, so that the kernel refuses connections until [Relay.Admit]. Open
// links are not affected.
func (p *Relay) Refuse() {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.mu.listener.Close()
}

// Admit undoes [Relay.Refuse]. It fails if another socket has taken the port meanwhile, and
// returns [net.ErrClosed] after [Relay.Close].
func (p *Relay) Admit() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return net.ErrClosed
	}
	l, err := net.Listen("tcp", p.addr)
	if err == nil {
		p.accept(l)
	}
	return err
}

// Each calls f for each open link and returns these links, oldest first.
func (p *Relay) Each(f func(*Link)) []*Link {
	p.mu.Lock()
	links := slices.Clone(p.mu.links)
	p.mu.Unlock()
	for _, l := range links {
		f(l)
	}
	return links
}

// Wait blocks until the listener and all links are closed.
func (p *Relay) Wait() { p.wg.Wait() }

// Close stops listening, resets all links and waits for the relay's goroutines.
func (p *Relay) Close() {
	p.mu.Lock()
	_ = p.mu.listener.Close()
	p.cancel()
	p.mu.Unlock()
	p.Wait()
}

// accept needs p.mu, unless p is not yet shared.
func (p *Relay) accept(l net.Listener) {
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
}

// serve dials the backend and forwards client until the link closes. A failed dial resets client.
func (p *Relay) serve(client *net.TCPConn) {
	p.mu.Lock()
	backend := p.mu.backend
	p.mu.Unlock()
	server, err := new(net.Dialer).DialContext(p.ctx, "tcp", backend)
	if err != nil {
		reset(client)
		return
	}
	l := newLink(client, server.(*net.TCPConn), p.direct)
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
