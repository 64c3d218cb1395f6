package relay

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// Direction selects one or both directions of a link.
type Direction uint8

const (
	Requests Direction = 1 << iota // from the client to the server
	Replies                        // from the server to the client
	BothWays = Requests | Replies
)

// Side selects one or both sockets of a link.
type Side uint8

const (
	Client    Side = 1 << iota // the socket that the client dialed
	Server                     // the socket that the relay dialed
	BothSides = Client | Server
)

// Filter is called with each read of one direction, and returns the bytes to forward in its place.
// The last call has no data: it stands for the end of the stream. A filter that blocks stalls its
// direction, and must return when ctx is canceled. It must not retain data.
type Filter func(ctx context.Context, data []byte) []byte

// Link is one connection through the relay: two sockets and, unless Options.Direct is set, an
// in-memory pipe between them. Faults may be injected from any goroutine, also after the link has
// closed. When one side closes, the other receives the buffered bytes and then a FIN.
type Link struct {
	client, server    *net.TCPConn
	near, far         *memnet.Conn // the client's and the server's end of the pipe; nil if direct
	requests, replies stream
	ctx               context.Context // passed to filters; canceled by Cut
	cancel            context.CancelFunc
	done              chan struct{}
}

// stream is one direction of a link. Bytes move from a socket through the filter into the buffer,
// and from there to the other socket.
type stream struct {
	from, to *net.TCPConn
	filter   Filter      // optional
	in       halfCloser  // the buffer's input; without a buffer, the destination socket
	out      io.WriterTo // the buffer's output, or nil
	ended    atomic.Bool // no more bytes will enter the buffer
}

type halfCloser interface {
	io.Writer
	CloseWrite() error
}

type pipeOutput struct{ end *memnet.Conn }

func (p pipeOutput) WriteTo(w io.Writer) (int64, error) { return io.Copy(w, p.end) }

func newLink(client, server *net.TCPConn, direct bool) *Link {
	l := &Link{client: client, server: server, done: make(chan struct{})}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.requests = stream{from: client, to: server, in: server}
	l.replies = stream{from: server, to: client, in: client}
	if !direct {
		l.near, l.far = memnet.Pipe(memnet.Options{})
		l.requests.in, l.requests.out = l.near, pipeOutput{l.far}
		l.replies.in, l.replies.out = l.far, pipeOutput{l.near}
	}
	return l
}

func (l *Link) direct() bool { return l.near == nil }

// Done is closed when both sockets are closed and the link's goroutines have exited.
func (l *Link) Done() <-chan struct{} { return l.done }

// ClientConn returns the accepted socket, so that callers can read its addresses.
func (l *Link) ClientConn() net.Conn { return l.client }

// SetFilter installs f on the directions d. Only the OnLink callback may call it.
func (l *Link) SetFilter(d Direction, f Filter) {
	if d&Requests != 0 {
		l.requests.filter = f
	}
	if d&Replies != 0 {
		l.replies.filter = f
	}
}

// Lanes returns the pipe's lanes for d, requests first.
func (l *Link) Lanes(d Direction) (lanes []*memnet.Lane) {
	if d&Requests != 0 {
		lanes = append(lanes, l.near.Out())
	}
	if d&Replies != 0 {
		lanes = append(lanes, l.far.Out())
	}
	return lanes
}

// Cut closes the link with a FIN to both sides, and drops the buffered bytes. On a direct link, the
// kernel sends a RST instead if a socket has unread data.
func (l *Link) Cut() {
	if l.direct() {
		_ = l.client.Close()
		_ = l.server.Close()
	} else {
		l.near.Out().CutAfter(0, memnet.Cut{Drop: true})
	}
	l.cancel() // cancel last, so that any bytes that a blocked filter then returns are dropped
}

// Reset closes the sockets s with a RST. The other side sees an ordinary end of stream.
func (l *Link) Reset(s Side) {
	if s&Client != 0 {
		reset(l.client)
	}
	if s&Server != 0 {
		reset(l.server)
	}
	if s == BothSides {
		l.Cut() // closing the sockets does not unblock a frozen pipe
	}
}

// HalfClose sends a FIN after the bytes buffered in direction d, and discards later ones.
func (l *Link) HalfClose(d Direction) {
	if d&Requests != 0 {
		_ = l.near.CloseWrite()
	}
	if d&Replies != 0 {
		_ = l.far.CloseWrite()
	}
}

// Freeze stalls the directions d without closing anything. A FIN or RST is held back too.
func (l *Link) Freeze(d Direction) {
	for _, lane := range l.Lanes(d) {
		lane.Freeze()
	}
}

// Thaw undoes [Link.Freeze]. The buffered bytes are delivered even if their sender has closed.
func (l *Link) Thaw(d Direction) {
	for _, lane := range l.Lanes(d) {
		lane.Thaw()
	}
}

func (l *Link) run() {
	var wg sync.WaitGroup
	wg.Go(func() { l.requests.forward(l.ctx) })
	l.replies.forward(l.ctx)
	if l.direct() {
		l.Cut() // so that a client that only writes notices a dead server
	}
	wg.Wait()
	l.cancel()
	_ = l.client.Close()
	_ = l.server.Close()
	close(l.done)
}

// forward copies the stream until it ends or fails, and then sends a FIN.
func (s *stream) forward(ctx context.Context) {
	var wg sync.WaitGroup
	if s.out != nil {
		wg.Go(func() {
			if _, err := s.out.WriteTo(s.to); errors.Is(err, syscall.ECONNRESET) {
				reset(s.to)
			}
			_ = s.to.CloseWrite()
			_, _ = s.out.WriteTo(io.Discard) // drain the buffer if the receiver has closed
		})
	}
	if s.filter == nil {
		_, _ = io.Copy(s.in, s.from)
	} else {
		s.copyFiltered(ctx)
	}
	s.ended.Store(true)
	_ = s.in.CloseWrite()
	if s.out != nil {
		_, _ = io.Copy(io.Discard, s.from) // drain the socket if the pipe was cut
	}
	wg.Wait()
}

// filterChunk is the maximum number of bytes passed to a filter in one call.
const filterChunk = 16 << 10

func (s *stream) copyFiltered(ctx context.Context) {
	for buf := make([]byte, filterChunk); ; {
		n, readErr := s.from.Read(buf) // a socket never returns both data and an error
		if _, err := s.in.Write(s.filter(ctx, buf[:n])); err != nil || readErr != nil {
			return
		}
	}
}

// reset closes c with a RST, and discards its unsent bytes.
func reset(c *net.TCPConn) {
	_ = c.SetLinger(0) // fails only if c is closed
	_ = c.Close()
}
