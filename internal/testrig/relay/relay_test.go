package relay

import (
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// patience bounds what is expected to happen; quiet is how long nothing must happen.
const (
	patience = 20 * time.Second
	quiet    = 60 * time.Millisecond
)

// rig is a backend that accepts and does nothing, and a proxy before it.
type rig struct {
	*Relay
	backend *net.TCPListener
}

func newRig(t *testing.T) *rig {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	p, err := New(l.Addr().String())
	require.NoError(t, err)
	t.Cleanup(p.Close)
	return &rig{p, l.(*net.TCPListener)}
}

// connect makes one connection and returns both of its ends and the link between them.
func (r *rig) connect(t *testing.T, arm func(l *Link)) (client, server net.Conn, l *Link) {
	t.Helper()
	links := make(chan *Link, 1)
	r.OnLink(func(l *Link) {
		if arm != nil {
			arm(l)
		}
		links <- l
	})
	client, err := net.Dial("tcp", r.Addr())
	require.NoError(t, err)
	require.NoError(t, r.backend.SetDeadline(time.Now().Add(patience)))
	server, err = r.backend.Accept()
	require.NoError(t, err)
	for _, c := range []net.Conn{client, server} {
		t.Cleanup(func() { _ = c.Close() })
		require.NoError(t, c.SetDeadline(time.Now().Add(patience)))
	}
	return client, server, <-links
}

func send(t *testing.T, c net.Conn, text string) {
	t.Helper()
	_, err := io.WriteString(c, text)
	require.NoError(t, err)
}

func receive(t *testing.T, c net.Conn, text string) {
	t.Helper()
	b := make([]byte, len(text))
	_, err := io.ReadFull(c, b)
	require.NoError(t, err)
	require.Equal(t, text, string(b))
}

// ends requires that text arrives, and then a FIN.
func ends(t *testing.T, c net.Conn, text string) {
	t.Helper()
	b, err := io.ReadAll(c)
	require.NoError(t, err)
	require.Equal(t, text, string(b))
}

func silent(t *testing.T, c net.Conn) {
	t.Helper()
	require.NoError(t, c.SetReadDeadline(time.Now().Add(quiet)))
	_, err := c.Read(make([]byte, 1))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	require.NoError(t, c.SetReadDeadline(time.Now().Add(patience)))
}

func TestBytesAndEndsPassBothWays(t *testing.T) {
	c, s, l := newRig(t).connect(t, nil)
	send(t, c, "request")
	receive(t, s, "request")
	send(t, s, "reply")
	require.NoError(t, s.Close())
	ends(t, c, "reply")
	require.NoError(t, c.Close())
	<-l.Done()
}

func TestAFrozenDirectionKeepsBytesAndTheEndUntilItIsThawed(t *testing.T) {
	c, s, l := newRig(t).connect(t, nil)
	l.Freeze(Requests)
	send(t, c, "held")
	silent(t, s)
	send(t, s, "reply")
	receive(t, c, "reply")
	l.Reset(Client)
	silent(t, s)
	l.Thaw(BothWays)
	ends(t, s, "held")
	require.NoError(t, s.Close())
	<-l.Done()
}

func TestACutIsAFINToBothSidesAndAResetIsOneToo(t *testing.T) {
	r := newRig(t)
	c, s, l := r.connect(t, nil)
	l.Freeze(BothWays)
	l.Cut()
	ends(t, c, "")
	ends(t, s, "")

	c, s, l = r.connect(t, nil)
	l.Freeze(BothWays)
	l.Reset(BothSides)
	for _, end := range []net.Conn{c, s} {
		_, err := end.Read(make([]byte, 1))
		require.ErrorIs(t, err, syscall.ECONNRESET)
	}
	<-l.Done()
}

func TestAHalfCloseEndsOneDirectionOnly(t *testing.T) {
	c, s, l := newRig(t).connect(t, nil)
	l.HalfClose(Requests)
	ends(t, s, "")
	send(t, s, "reply")
	receive(t, c, "reply")
}

func TestACutAfterNBytesHandsOnExactlyThose(t *testing.T) {
	c, s, _ := newRig(t).connect(t, func(l *Link) { l.Lanes(Requests)[0].CutAt(3, memnet.Cut{}) })
	send(t, c, "12345")
	ends(t, s, "123")
	ends(t, c, "")
}

func TestConnectionsAreRefusedAndGoElsewhereAsToldAndOthersLiveOn(t *testing.T) {
	r := newRig(t)
	c, s, _ := r.connect(t, nil)
	r.Refuse()
	_, err := net.Dial("tcp", r.Addr())
	require.ErrorIs(t, err, syscall.ECONNREFUSED)
	require.NoError(t, r.Admit())

	backend := r.backend.Addr().String()
	r.SetBackend("127.0.0.1:1") // nobody is there
	lost, err := net.Dial("tcp", r.Addr())
	if err == nil {
		_, err = lost.Read(make([]byte, 1))
		require.NoError(t, lost.Close())
	}
	require.ErrorIs(t, err, syscall.ECONNRESET)
	r.SetBackend(backend)

	r.connect(t, nil)
	require.Len(t, r.Each(func(*Link) {}), 2)
	send(t, c, "still there")
	receive(t, s, "still there")
}
