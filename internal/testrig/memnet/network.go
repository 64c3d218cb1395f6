package memnet

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"
)

// ErrBlackHole, when returned by OnDial, makes the dial block until its context is done, like a
// dial to a host that drops packets.
var ErrBlackHole = errors.New("memnet: dial swallowed")

// backlog is the number of connections that may wait for Accept. Further dials are refused.
const backlog = 512

// Network is a set of listeners by address. The zero value is ready; set the fields before the first Dial.
type Network struct {
	Pipe Options // buffer sizes of each connection; Dial sets the addresses

	// OnDial, if set, is called with each new connection before the listener receives it, and may
	// inject faults. n numbers the network's dials from 1. An error fails the dial, and
	// ErrBlackHole makes it hang. OnDial runs on the dialer's goroutine with no lock held, and may
	// be called concurrently.
	OnDial func(n int, client, server *Conn) error

	mu struct {
		sync.Mutex
		listeners map[string]*Listener
		dials     int
		open      []*Conn // client ends; closed ones are removed lazily
	}
}

// Dial connects to the listener at addr; network is ignored. Without a listener it fails with ECONNREFUSED. It
// has the signature of a dial option and blocks only in OnDial.
func (n *Network) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	no := n.count()
	if err := ctx.Err(); err != nil {
		return nil, dialError(addr, err)
	}
	o := n.Pipe
	o.ClientAddr, o.ServerAddr = fmt.Sprintf("client-%d", no), addr
	client, server := Pipe(o)
	if err := n.connect(ctx, no, addr, client, server); err != nil {
		_ = client.Close()
		_ = server.Close()
		return nil, dialError(addr, err)
	}
	return client, nil
}

func (n *Network) connect(ctx context.Context, no int, addr string, client, server *Conn) error {
	if n.OnDial != nil {
		err := n.OnDial(no, client, server)
		if errors.Is(err, ErrBlackHole) {
			<-ctx.Done()
			return ctx.Err()
		}
		if err != nil {
			return err
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	n.mu.Lock()
	l := n.mu.listeners[addr]
	n.mu.Unlock()
	if l == nil || !l.offer(server) {
		return os.NewSyscallError("connect", syscall.ECONNREFUSED)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pruneLocked()
	n.mu.open = append(n.mu.open, client)
	return nil
}

func (n *Network) count() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.dials++
	return n.mu.dials
}

// Dials returns the number of dials started, including those that failed.
func (n *Network) Dials() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.dials
}

// Open returns the number of dialed connections whose client end is not closed.
func (n *Network) Open() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pruneLocked()
	return len(n.mu.open)
}

// pruneLocked removes closed connections from n.mu.open. The lock order is Network.mu, then
// pair.mu.
func (n *Network) pruneLocked() {
	kept := n.mu.open[:0]
	for _, c := range n.mu.open {
		if !c.Closed() {
			kept = append(kept, c)
		}
	}
	clear(n.mu.open[len(kept):])
	n.mu.open = kept
}

func dialError(addr string, err error) error {
	return &net.OpError{Op: "dial", Net: "mem", Addr: Addr(addr), Err: err}
}
