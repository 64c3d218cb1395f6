package vconn

import (
	"crypto/sha1"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/proto/resp"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// client is a minimal RESP client for tests.
type client struct {
	t    *testing.T
	conn net.Conn
	scan *resp.Scanner
	buf  []byte
}

func dial(t *testing.T, d *Dialer, addr string) *client {
	conn, err := d.DialContext(t.Context(), "tcp", addr)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return &client{t: t, conn: conn, scan: resp.NewScanner(resp.Limits{})}
}

// dialDirect connects to a server without a Dialer.
func dialDirect(t *testing.T, s *testserver.Redis) *client {
	conn, err := net.Dial("tcp", s.Addr())
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return &client{t: t, conn: conn, scan: resp.NewScanner(resp.Limits{})}
}

// request encodes a command whose arguments are separated by spaces.
func request(words string) []byte {
	all := strings.Fields(words)
	b := resp.AppendArrayHeader(make([]byte, 0, len(words)+16*(len(all)+1)), len(all))
	for _, word := range all {
		b = resp.AppendBulkString(b, word)
	}
	return b
}

func (c *client) send(commands ...string) {
	var b []byte
	for _, words := range commands {
		b = append(b, request(words)...)
	}
	if _, err := c.conn.Write(b); err != nil {
		c.t.Helper()
		require.NoError(c.t, err)
	}
}

// read returns the next frame, with each CRLF replaced by a space.
func (c *client) read() (string, error) {
	for {
		n, need, _, err := c.scan.Next(c.buf)
		if err != nil {
			return "", err
		}
		if n > 0 {
			frame := string(c.buf[:n])
			c.buf = c.buf[n:]
			return strings.TrimSpace(strings.ReplaceAll(frame, "\r\n", " ")), nil
		}

		const chunk = 4096
		have := len(c.buf)
		c.buf = slices.Grow(c.buf, max(chunk, need-have+chunk))
		if n, err = c.conn.Read(c.buf[have : have+chunk]); err != nil {
			return "", err
		}
		c.buf = c.buf[:have+n]
	}
}

func (c *client) reply() string {
	frame, err := c.read()
	if err != nil { // Helper is too slow to call for each reply
		c.t.Helper()
		require.NoError(c.t, err)
	}
	return frame
}

// do sends commands in one write and checks that they get the given replies.
func (c *client) do(commands []string, replies ...string) {
	c.t.Helper()
	c.send(commands...)
	for i, want := range replies {
		if got := c.reply(); got != want {
			require.Equal(c.t, want, got, "reply %d of %v", i, commands)
		}
	}
}

// server starts a Redis server and returns it with a Dialer that is closed when the test ends.
func server(t *testing.T, o testserver.RedisOptions) (*testserver.Redis, *Dialer) {
	s, d := testserver.StartRedis(t, o), new(Dialer)
	t.Cleanup(func() { _ = d.Close() })
	return s, d
}

// connections returns the number of the server's clients, excluding the one that sends CLIENT LIST.
func connections(s *testserver.Redis) int {
	n := 0
	for line := range strings.Lines(s.Text("CLIENT", "LIST")) {
		if !strings.Contains(line, "cmd=client|list") && !strings.Contains(line, "cmd=client ") {
			n++
		}
	}
	return n
}

// eventually polls ok until it returns true, and fails the test after a minute. Most polls dial,
// so their pauses grow.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for began := time.Now(); !ok(); {
		waited := time.Since(began)
		if waited > time.Minute {
			t.Fatal("still waiting after a minute:", what)
		}
		time.Sleep(min(5*time.Millisecond+waited/4, 100*time.Millisecond))
	}
}

// unread is the size of the replies that the virtual connection has buffered.
func (c *client) unread() int {
	conn := c.conn.(*Conn)
	conn.mu.Lock()
	defer conn.mu.Unlock()
	return conn.unreadLocked()
}

// ask sends one command and returns its reply.
func (c *client) ask(words ...string) string {
	c.t.Helper()
	c.send(strings.Join(words, " "))
	return c.reply()
}

// requireClosed checks that the next read fails instead of returning a reply.
func (c *client) requireClosed() {
	c.t.Helper()
	reply, err := c.read()
	require.Error(c.t, err, reply)
}

func awaitBlocked(t *testing.T, s *testserver.Redis, n int) {
	t.Helper()
	eventually(t, "blocked clients", func() bool {
		return strings.Contains(s.Text("INFO", "clients"), fmt.Sprintf("blocked_clients:%d\r", n))
	})
}

// kill kills the server and waits until the dialer has noticed.
func kill(t *testing.T, s *testserver.Redis, d *Dialer) {
	s.Kill9()
	awaitDisconnected(t, d)
}

func awaitDisconnected(t *testing.T, d *Dialer) {
	eventually(t, "the shared connections are closed", func() bool {
		for _, stats := range d.Stats() {
			if stats.Engine.State == "running" {
				return false
			}
		}
		return true
	})
}

func digest(script string) string { return fmt.Sprintf("%x", sha1.Sum([]byte(script))) }
