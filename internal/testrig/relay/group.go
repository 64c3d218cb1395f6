package relay

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync"
	"testing"
)

// Group has a relay for each address that is dialed through it. It serves clients that discover
// their servers, as in a cluster. It is safe for concurrent use.
type Group struct {
	options Options

	mu struct {
		sync.Mutex
		relays map[string]*Relay // by backend
		closed bool
	}
}

// StartGroup returns a group whose relays have the options o, and are closed when the test ends.
func StartGroup(tb testing.TB, o Options) *Group {
	g := &Group{options: o}
	g.mu.relays = map[string]*Relay{}
	tb.Cleanup(g.close)
	return g
}

// DialContext connects to the TCP address addr through its relay. If addr refuses, the dial may
// still succeed, and the connection is then reset.
func (g *Group) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	p, err := g.relayTo(addr)
	if err != nil {
		return nil, err
	}
	return new(net.Dialer).DialContext(ctx, network, p.Addr())
}

// Links returns the open links to backend, oldest first.
func (g *Group) Links(backend string) []*Link {
	g.mu.Lock()
	p := g.mu.relays[backend]
	g.mu.Unlock()

	if p == nil {
		return nil
	}
	return p.Each(func(*Link) {})
}

func (g *Group) relayTo(backend string) (*Relay, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.closed {
		return nil, net.ErrClosed
	}
	if p := g.mu.relays[backend]; p != nil {
		return p, nil
	}

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := Serve(l, backend, g.options)
	g.mu.relays[backend] = p
	return p, nil
}

func (g *Group) close() {
	g.mu.Lock()
	g.mu.closed = true
	relays := slices.Collect(maps.Values(g.mu.relays))
	g.mu.Unlock()

	for _, p := range relays {
		p.Close()
	}
}
