package fdengine_test

import (
	"context"
	"crypto/tls"
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/enginehook"
	"github.com/fdengine/fullduplex/internal/goroutine"
	"github.com/fdengine/fullduplex/internal/testrig/certificate"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/pool"
)

// corked is a server-side connection that buffers its writes while the field on is true.
type corked struct {
	net.Conn
	held []byte
	on   bool
}

func (c *corked) Write(b []byte) (int, error) {
	if !c.on {
		return c.Conn.Write(b)
	}
	c.held = append(c.held, b...)
	return len(b), nil
}

// serveTLS echoes tokens over TLS. After the reply to "last" it calls behind, and sends that reply
// and the output of behind in one TCP segment. From then on it only reads.
func serveTLS(raw net.Conn, config *tls.Config, behind func(*tls.Conn)) {
	defer raw.Close()
	socket := &corked{Conn: raw}
	c, buf := tls.Server(socket, config), make([]byte, 4096)
	for {
		n, err := c.Read(buf)
		args, _, _ := scripted.ParseRequest(buf[:n])
		if err != nil || len(args) < 2 {
			return
		}
		if socket.on {
			continue
		}
		socket.on = args[1] == "last"
		_, _ = c.Write(scripted.AppendBulk(nil, args[1]))
		if socket.on {
			behind(c)
			_ = raw.SetWriteDeadline(time.Time{})
			_, _ = raw.Write(socket.held)
		}
	}
}

// engineOver returns an engine on a pool with the options o.
func engineOver(t *testing.T, o pool.Options) *fdengine.Engine {
	p, err := pool.New(o)
	require.NoError(t, err)
	e, err := fdengine.New(fdengine.Options{Protocol: scripted.NewProtocol, Leaser: p})
	require.NoError(t, err)
	t.Cleanup(func() {
		_ = e.Close()
		<-e.Done()
		_ = p.Close()
		<-p.Done()
	})
	return e
}

// sendUntilAlone sends up to n commands, and stops once the caller has written one itself.
func sendUntilAlone(t *testing.T, e *fdengine.Engine, n int) (reached bool) {
	for before := enginehook.LoneCalls(e); n > 0 && !reached; n-- {
		require.NoError(t, e.Do(bg, own(scripted.Echo("warm"))))
		reached = enginehook.LoneCalls(e) > before
	}
	return reached
}

// crypto/tls returns one record for each Read, and buffers later records where an inspection of the
// socket cannot see them. The connection must not be left unread while any are buffered.
func TestRecordsBehindALoneReplyAreRead(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("sockets cannot be inspected")
	}
	pair, err := certificate.Issue(nil, "127.0.0.1")
	require.NoError(t, err)
	for name, behind := range map[string]func(*tls.Conn){
		"a surplus reply": func(c *tls.Conn) { _, _ = c.Write([]byte("+extra\r\n")) },
		"close_notify":    func(c *tls.Conn) { _ = c.CloseWrite() },
	} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			defer l.Close()
			go func() {
				for c, err := l.Accept(); err == nil; c, err = l.Accept() {
					go serveTLS(c, &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{pair.Cert.Raw}, PrivateKey: pair.Key}}}, behind)
				}
			}()
			e := engineOver(t, pool.Options{Addr: l.Addr().String(), TLS: &tls.Config{RootCAs: pair.Roots()}})
			// On a slow machine the reader may take over the reply, and the round then shows nothing.
			for round := 0; ; round++ {
				require.Less(t, round, 100)
				require.True(t, sendUntilAlone(t, e, 20_000))
				last, cuts := own(scripted.Echo("last")), e.Stats().Cuts
				require.NoError(t, e.Do(bg, last))
				if last.decodedOn == goroutine.ID() {
					next := own(scripted.Echo("next"))
					require.NoError(t, e.Do(bg, next))
					require.Equal(t, "next", next.Reply)
					return
				}
				require.Eventually(t, func() bool { return e.Stats().Cuts > cuts }, 20*time.Second, ms)
			}
		})
	}
}

// A deadline cannot interrupt a read of a socket in blocking mode, so no caller may read one.
func TestBlockingSocketIsNotLent(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("sockets cannot be inspected")
	}
	s, addr, err := scripted.ListenTCP(scripted.Options{})
	require.NoError(t, err)
	e := engineOver(t, pool.Options{Addr: addr, DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		f, err := c.(*net.TCPConn).File()
		if err != nil {
			return nil, err
		}
		f.Fd() // selects blocking mode, for c too
		return c, f.Close()
	}})
	defer s.Close() // runs before the cleanup, because nothing else interrupts the blocking read
	require.False(t, sendUntilAlone(t, e, 300))
}
