package relay

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// patience is the timeout for an expected event. quiet is how long a test waits to confirm that
// nothing arrives.
const (
	waitTimeout = 20 * time.Second
	quiet       = 60 * time.Millisecond
)

// rig is a relay in front of a backend listener, whose connections the test accepts itself.
type rig struct {
	*Relay
	backend *net.TCPListener
}

func newRig(t *testing.T, o Options) *rig {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return &rig{Start(t, l.Addr().String(), o), l.(*net.TCPListener)}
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
	require.NoError(t, r.backend.SetDeadline(time.Now().Add(waitTimeout)))
	server, err = r.backend.Accept()
	require.NoError(t, err)
	for _, c := range []net.Conn{client, server} {
		t.Cleanup(func() { _ = c.Close() })
		require.NoError(t, c.SetDeadline(time.Now().Add(waitTimeout)))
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

// receiveThenEOF requires that text arrives, and then a FIN.
func receiveThenEOF(t *testing.T, c net.Conn, text string) {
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
	require.NoError(t, c.SetReadDeadline(time.Now().Add(waitTimeout)))
}

func TestRelayForwardsDataAndEOF(t *testing.T) {
	c, s, l := newRig(t, Options{}).connect(t, nil)
	send(t, c, "request")
	receive(t, s, "request")
	send(t, s, "reply")
	require.NoError(t, s.Close())
	receiveThenEOF(t, c, "reply")
	require.NoError(t, c.Close())
	<-l.Done()
}

func TestFreezeDelaysDataAndEOFUntilThaw(t *testing.T) {
	c, s, l := newRig(t, Options{}).connect(t, nil)
	l.Freeze(Requests)
	send(t, c, "held")
	silent(t, s)
	send(t, s, "reply")
	receive(t, c, "reply")
	l.Reset(Client)
	silent(t, s)
	l.Thaw(BothWays)
	receiveThenEOF(t, s, "held")
	require.NoError(t, s.Close())
	<-l.Done()
}

func TestCutSendsFINAndResetSendsRST(t *testing.T) {
	r := newRig(t, Options{})
	c, s, l := r.connect(t, nil)
	l.Freeze(BothWays)
	l.Cut()
	receiveThenEOF(t, c, "")
	receiveThenEOF(t, s, "")

	c, s, l = r.connect(t, nil)
	l.Freeze(BothWays)
	l.Reset(BothSides)
	for _, end := range []net.Conn{c, s} {
		_, err := end.Read(make([]byte, 1))
		require.ErrorIs(t, err, syscall.ECONNRESET)
	}
	<-l.Done()
}

func TestHalfCloseClosesOnlyOneDirection(t *testing.T) {
	c, s, l := newRig(t, Options{}).connect(t, nil)
	l.HalfClose(Requests)
	receiveThenEOF(t, s, "")
	send(t, s, "reply")
	receive(t, c, "reply")
}

func TestCutAtForwardsExactlyNBytes(t *testing.T) {
	c, s, _ := newRig(t, Options{}).connect(t, func(l *Link) { l.Lanes(Requests)[0].CutAt(3, memnet.Cut{}) })
	send(t, c, "12345")
	receiveThenEOF(t, s, "123")
	receiveThenEOF(t, c, "")
}

func TestRefuseAndSetBackendAffectOnlyNewConnections(t *testing.T) {
	r := newRig(t, Options{})
	c, s, _ := r.connect(t, nil)
	r.Refuse()
	_, err := net.Dial("tcp", r.Addr())
	require.ErrorIs(t, err, syscall.ECONNREFUSED)
	require.NoError(t, r.Admit())

	backend := r.backend.Addr().String()
	r.SetBackend(testserver.FreeAddr(t))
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

func TestAClosedRelayDoesNotListenAgain(t *testing.T) {
	r := newRig(t, Options{})
	r.Close()
	require.ErrorIs(t, r.Admit(), net.ErrClosed)
	_, err := net.Dial("tcp", r.Addr())
	require.ErrorIs(t, err, syscall.ECONNREFUSED)
}

func TestFilterRewritesOneDirectionAndSeesEOF(t *testing.T) {
	for _, direct := range []bool{false, true} {
		c, s, _ := newRig(t, Options{Direct: direct}).connect(t, func(l *Link) {
			l.SetFilter(Requests, func(_ context.Context, data []byte) []byte {
				if len(data) == 0 {
					return []byte("end")
				}
				return bytes.ToUpper(data)
			})
		})
		send(t, c, "request ")
		require.NoError(t, c.(*net.TCPConn).CloseWrite())
		receiveThenEOF(t, s, "REQUEST end")
		send(t, s, "reply")
		receive(t, c, "reply")
	}
}

func TestCutDropsTheBytesOfABlockedFilter(t *testing.T) {
	for _, direct := range []bool{false, true} {
		blocked := make(chan struct{}, 2)
		c, s, l := newRig(t, Options{Direct: direct}).connect(t, func(l *Link) {
			l.SetFilter(Requests, func(ctx context.Context, data []byte) []byte {
				blocked <- struct{}{}
				<-ctx.Done()
				return data
			})
		})
		send(t, c, "held")
		<-blocked
		l.Cut()
		receiveThenEOF(t, s, "")
		receiveThenEOF(t, c, "")
	}
}

func TestDirectLinkClosesWithTheServer(t *testing.T) {
	c, s, l := newRig(t, Options{Direct: true}).connect(t, nil)
	send(t, s, "reply")
	require.NoError(t, s.Close())
	<-l.Done() // the link closes although the client's socket is still open
	receiveThenEOF(t, c, "reply")
}

func TestWithLatencyDelaysRepliesInOrder(t *testing.T) {
	const rtt = 20 * time.Millisecond
	backend := newRig(t, Options{}).backend
	c, err := net.Dial("tcp", WithLatency(t, backend.Addr().String(), rtt))
	require.NoError(t, err)
	defer c.Close()
	s, err := backend.Accept()
	require.NoError(t, err)
	send(t, c, "request")
	receive(t, s, "request")
	start := time.Now()
	send(t, s, "first ")
	send(t, s, "second")
	require.NoError(t, s.Close())
	receiveThenEOF(t, c, "first second")
	require.GreaterOrEqual(t, time.Since(start), rtt)
}
