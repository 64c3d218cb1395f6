// Package memnet is an in-memory network for tests. Its connections have bounded buffers and can be
// cut, stalled, slowed or reset at a chosen byte offset, whatever the protocol. All blocking uses
// sync.Cond and all delays use time.AfterFunc, so the package works inside a testing/synctest
// bubble, where its blocked calls count as durably blocked and time is fake.
package memnet

import (
	"net"
	"sync"
)

// DefaultBuffer is the default buffer size of each direction, in bytes.
const DefaultBuffer = 64 << 10

// Options configure a Pipe. Each direction has a buffer for the bytes written but not yet read. A
// size of zero means DefaultBuffer. A negative size means unbuffered: a byte is accepted only when
// a reader is waiting for it.
type Options struct {
	ToServer int // buffer size from client to server, in bytes
	ToClient int // buffer size from server to client, in bytes

	ClientAddr, ServerAddr string // for LocalAddr and RemoteAddr; default "client" and "server"
}

// Pipe returns the two ends of a new connection. The caller must close both, even after a cut.
func Pipe(o Options) (client, server *Conn) {
	p := &pair{}
	for i, size := range [2]int{o.ToServer, o.ToClient} {
		if size == 0 {
			size = DefaultBuffer
		}
		p.mu.lanes[i].init(p, size)
	}
	if o.ClientAddr == "" {
		o.ClientAddr = "client"
	}
	if o.ServerAddr == "" {
		o.ServerAddr = "server"
	}
	client = &Conn{p: p, side: 0, local: Addr(o.ClientAddr), remote: Addr(o.ServerAddr)}
	server = &Conn{p: p, side: 1, local: Addr(o.ServerAddr), remote: Addr(o.ClientAddr)}
	return client, server
}

// Addr is the net.Addr of an in-memory endpoint.
type Addr string

func (Addr) Network() string  { return "mem" }
func (a Addr) String() string { return string(a) }

var _ net.Addr = Addr("")

// pair is the state shared by both ends of a pipe. End i writes to lane i and reads from lane 1-i.
// A single lock guards it, and is held only to copy memory.
type pair struct {
	mu struct {
		sync.Mutex
		ends  [2]end
		lanes [2]lane
	}
}

// end is the state of one end of a pipe.
type end struct {
	closed      bool
	inexact     bool
	read, write deadline
}

// cutLocked cuts the connection, so that writes fail in both directions. Unread bytes are dropped
// or still delivered, depending on how. Readers then get io.EOF or the reset error.
func (p *pair) cutLocked(how Cut) {
	for i := range p.mu.lanes {
		p.mu.lanes[i].cutLocked(how)
	}
}
