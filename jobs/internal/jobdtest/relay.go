package jobdtest

import (
	"bufio"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Flow is one direction of a relayed connection.
type Flow struct {
	Target *Node  // accepted the connection
	Serial uint64 // numbers the connections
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
	holds  sync.Map // set of *Filter
	links  sync.Map // set of *link
}

// link is a relayed connection.
type link struct {
	requests, replies Flow
	cut               context.CancelFunc
}

// Hold stalls matching flows, present and future, until release is called. As with TCP across a
// partition, data and end of stream arrive late unless the connection is cut first.
func (w *Network) Hold(match Filter) (release func()) {
	w.holds.Store(&match, nil)
	return func() { w.holds.Delete(&match) }
}

// Cut closes every connection that has a matching flow and discards the data held for it.
func (w *Network) Cut(match Filter) {
	for key := range w.links.Range {
		if l := key.(*link); match(l.requests) || match(l.replies) {
			l.cut()
		}
	}
}

func (w *Network) held(f Flow) bool {
	for key := range w.holds.Range {
		if match := *key.(*Filter); match(f) {
			return true
		}
	}
	return false
}

// serve relays connections to target until the listener closes. They last at most as long as ctx.
func (w *Network) serve(ctx context.Context, l net.Listener, target *Node) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		w.wg.Go(func() { w.relay(ctx, conn, target) })
	}
}

func (w *Network) relay(ctx context.Context, front net.Conn, target *Node) {
	ctx, cut := context.WithCancel(ctx)
	defer cut()
	context.AfterFunc(ctx, func() { _ = front.Close() })
	requests := bufio.NewReader(front)
	first, err := requests.Peek(1)
	if err != nil {
		return
	}
	back, err := new(net.Dialer).DialContext(ctx, "tcp", target.listen)
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { _ = back.Close() })

	flow := Flow{Target: target, Serial: w.serial.Add(1), Peer: first[0] == '>'}
	flow.Dialer = sync.OnceValue(func() *Node { return w.dialer(front) })
	l := &link{requests: flow, replies: flow, cut: cut}
	l.replies.Reply = true
	w.links.Store(l, nil)
	defer w.links.Delete(l)
	w.wg.Go(func() {
		w.forward(ctx, back, requests, l.requests)
		_ = back.(*net.TCPConn).CloseWrite()
	})
	w.forward(ctx, front, back, l.replies)
}

func (w *Network) forward(ctx context.Context, to io.Writer, from io.Reader, f Flow) {
	buf := make([]byte, 16<<10)
	for {
		n, err := from.Read(buf)
		for w.held(f) && ctx.Err() == nil {
			Sleep(ctx, 20*time.Millisecond)
		}
		if err != nil || ctx.Err() != nil {
			return
		}
		if _, err := to.Write(buf[:n]); err != nil {
			return
		}
	}
}

// dialer asks the kernel, because not every peer request names its sender.
func (w *Network) dialer(conn net.Conn) *Node {
	socket := remoteSocket(conn)
	for _, n := range w.nodes {
		if p := n.Process(); p.Running() && p.owns(socket) {
			return n
		}
	}
	return nil
}
