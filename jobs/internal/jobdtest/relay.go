package jobdtest

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fdengine/fullduplex/internal/ctxtime"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
)

// Flow is one direction of a relayed connection.
type Flow struct {
	Target *Node  // node that accepted the connection
	Serial uint64 // sequence number of the connection
	Peer   bool   // the connection speaks the peer protocol
	Reply  bool   // the direction is from Target to the dialer
	// Dialer returns the node that opened the connection, or nil. The first call searches /proc.
	Dialer func() *Node
}

// Filter selects flows.
type Filter func(Flow) bool

// Network relays connections from the nodes' advertised addresses to their real ones. It is safe
// for concurrent use.
type Network struct {
	nodes  []*Node
	wg     sync.WaitGroup
	serial atomic.Uint64
	rules  sync.Map // set of *rule
	links  sync.Map // set of *link
}

// rule holds, throttles or delays the flows that it matches.
type rule struct {
	match Filter
	delay time.Duration // of each chunk; if set, the fields below do not apply
	rate  int           // bytes per second; 0 holds the data instead
	above int           // only chunks of more bytes than this are held; if negative, the end of the stream is held too
}

// largePacket is the chunk size above which HoldLarge stalls a flow. TLS handshakes and heartbeats
// stay below it.
const largePacket = 4 << 10

const tlsHandshake = 0x16 // the first byte of a TLS connection

// link is a relayed connection.
type link struct {
	requests func() Flow // returns the client-to-server flow; with TLS, the first call searches /proc
	cut      func()
}

func (l *link) replies() Flow {
	f := l.requests()
	f.Reply = true
	return f
}

// Hold stalls matching flows, present and future, until release is called. As with TCP across a
// partition, data and end of stream arrive late unless the connection is cut first.
func (w *Network) Hold(match Filter) (release func()) { return w.add(&rule{match: match, above: -1}) }

// HoldLarge is like [Network.Hold], but stalls a flow only at its first large write, as on a path
// with a wrong MTU.
func (w *Network) HoldLarge(match Filter) (release func()) {
	return w.add(&rule{match: match, above: largePacket})
}

// Throttle limits each matching flow to rate bytes per second until release is called.
func (w *Network) Throttle(match Filter, rate int) (release func()) {
	return w.add(&rule{match: match, rate: rate})
}

// Delay holds each chunk of a matching flow for d, until release is called.
func (w *Network) Delay(match Filter, d time.Duration) (release func()) {
	return w.add(&rule{match: match, delay: d})
}

func (w *Network) add(r *rule) (remove func()) {
	w.rules.Store(r, nil)
	return func() { w.rules.Delete(r) }
}

// Cut closes every connection that has a matching flow and discards the data held for it.
func (w *Network) Cut(match Filter) {
	for key := range w.links.Range {
		if l := key.(*link); match(l.requests()) || match(l.replies()) {
			l.cut()
		}
	}
}

// impairment reports whether the rules hold a chunk of size bytes in flow f. If not, it returns the
// delay for that chunk.
func (w *Network) impairment(f func() Flow, size int) (held bool, delay time.Duration) {
	for key := range w.rules.Range {
		switch r := key.(*rule); {
		case r.delay > 0:
			if r.match(f()) {
				delay = max(delay, r.delay)
			}
		case r.rate == 0 && size > r.above && r.match(f()):
			return true, 0
		case r.rate > 0 && r.match(f()):
			delay = max(delay, time.Duration(size)*time.Second/time.Duration(r.rate))
		}
	}
	return false, delay
}

// serve relays connections to target, and returns when the listener and all connections are closed.
// Canceling ctx closes them.
func (w *Network) serve(ctx context.Context, l net.Listener, target *Node) {
	r := relay.Serve(l, target.listen, relay.Options{Direct: true, OnLink: func(l *relay.Link) { w.watch(l, target) }})
	defer context.AfterFunc(ctx, r.Close)()
	r.Wait()
}

// watch applies the rules to conn, starting with its first request, whose first byte identifies the
// protocol.
func (w *Network) watch(conn *relay.Link, target *Node) {
	var known atomic.Pointer[link]
	conn.SetFilter(relay.Requests, func(ctx context.Context, data []byte) []byte {
		if known.Load() == nil && len(data) > 0 {
			l := w.newLink(conn, target, data[0])
			known.Store(l)
			w.links.Store(l, nil)
			context.AfterFunc(ctx, func() { w.links.Delete(l) })
		}
		if l := known.Load(); l != nil {
			w.impair(ctx, l.requests, len(data))
		}
		return data
	})
	conn.SetFilter(relay.Replies, func(ctx context.Context, data []byte) []byte {
		if l := known.Load(); l != nil {
			w.impair(ctx, l.replies, len(data))
		}
		return data
	})
}

func (w *Network) newLink(conn *relay.Link, target *Node, firstByte byte) *link {
	flow := Flow{Target: target, Serial: w.serial.Add(1), Peer: firstByte == '>'}
	flow.Dialer = sync.OnceValue(func() *Node { return w.dialer(conn.ClientConn()) })
	return &link{cut: conn.Cut, requests: sync.OnceValue(func() Flow {
		flow.Peer = flow.Peer || firstByte == tlsHandshake && flow.Dialer() != nil
		return flow
	})}
}

// impair blocks for as long as the rules hold or delay size bytes of a flow.
func (w *Network) impair(ctx context.Context, f func() Flow, size int) {
	held, delay := w.impairment(f, size)
	for held && ctxtime.Sleep(ctx, 20*time.Millisecond) {
		held, delay = w.impairment(f, size)
	}
	if delay > 0 {
		ctxtime.Sleep(ctx, delay)
	}
}

// dialer returns the node that opened conn, or nil. It looks up the socket's owner in the kernel,
// because not every peer request names its sender.
func (w *Network) dialer(conn net.Conn) *Node {
	socket := remoteSocket(conn)
	if socket == "" { // the dialer has closed; a futile search would delay other connections until they time out
		return nil
	}
	for _, n := range w.nodes {
		if p := n.Process(); p.Running() && p.owns(socket) {
			return n
		}
	}
	return nil
}
