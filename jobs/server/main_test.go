package server

import (
	"fmt"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/jobs/wire"
	"github.com/fdengine/fullduplex/proto/resp"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// client is a plain RESP client: it writes requests and reads frames.
type client struct {
	t *testing.T
	net.Conn
	scanner *resp.Scanner
	buf     []byte
}

// ioTimeout bounds each read and write. It is below wire.MaxWait, so a lease that is never woken
// fails the test.
const ioTimeout = 45 * time.Second

func (c *client) Read(b []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(ioTimeout)) // on a closed connection, Read reports the error
	return c.Conn.Read(b)
}

func (c *client) Write(b []byte) (int, error) {
	_ = c.SetWriteDeadline(time.Now().Add(ioTimeout))
	return c.Conn.Write(b)
}

func dial(t *testing.T, s *Server) *client {
	c, err := s.dial(t.Context(), s.Addr())
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return &client{t: t, Conn: c, scanner: newScanner()}
}

func newScanner() *resp.Scanner { return resp.NewScanner(resp.Limits{}) }

func (c *client) send(all ...wire.Request) {
	var b []byte
	for _, q := range all {
		b = q.Append(b)
	}
	_, err := c.Write(b)
	require.NoError(c.t, err)
}

func (c *client) next() []byte {
	frame, err := c.read()
	require.NoError(c.t, err)
	return frame
}

// read returns the next frame, or the connection's error.
func (c *client) read() ([]byte, error) {
	for {
		n, _, _, err := c.scanner.Next(c.buf)
		require.NoError(c.t, err)
		if n > 0 {
			frame := c.buf[:n:n]
			c.buf = c.buf[n:]
			return frame, nil
		}
		b := make([]byte, 4096)
		n, err = c.Read(b)
		if err != nil {
			return nil, err
		}
		c.buf = append(c.buf, b[:n]...)
	}
}

func (c *client) do(q wire.Request) []byte {
	c.send(q)
	return c.next()
}

// start starts a server and closes it when the test ends.
func start(t *testing.T, o Options) *Server {
	if o.Dir == "" {
		o.Dir = t.TempDir()
	}
	if o.Addr == "" {
		o.Addr = "127.0.0.1:0"
	}
	o.Log = slog.New(slog.DiscardHandler)
	if o.Failover == 0 {
		o.Failover = 2 * time.Second // long enough for a busy machine
	}
	s, err := Start(o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// dialLeader waits until one of the servers is the leader, and returns a connection to it that has
// completed HELLO.
func dialLeader(t *testing.T, all ...*Server) *client {
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		for _, s := range all {
			c := dial(t, s)
			if _, err := wire.ReadWelcome(c.do(wire.Hello{Secret: s.o.Secret})); err == nil {
				return c
			}
			_ = c.Close()
		}
	}
	require.Fail(t, "no primary")
	return nil
}

func testSubmit(id string) wire.Submit {
	return wire.Submit{Job: wire.Job{ID: id, Queue: "q", Payload: fmt.Append(nil, "payload of ", id)}}
}
