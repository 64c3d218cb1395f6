package vconn

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// Copying the whole buffer for each piece would take quadratic time: minutes for 200 MB.
func TestLargeValueInSmallWritesIsBufferedInLinearTime(t *testing.T) {
	// Not parallel: under the race detector, its large buffers stall the other tests.
	s, d := server(t, testserver.RedisOptions{})
	c := dial(t, d, s.Addr())
	const size = 16 << 20
	conn, copied := c.conn.(*Conn), 0
	pending := func() []byte {
		conn.mu.Lock()
		defer conn.mu.Unlock()
		return conn.mu.framer.Pending()
	}
	_, err := fmt.Fprintf(conn, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n", size)
	require.NoError(t, err)
	piece := []byte(strings.Repeat("x", 4096))
	for range size / len(piece) {
		before := pending()
		_, err := conn.Write(piece)
		require.NoError(t, err)
		if &pending()[0] != &before[0] {
			copied += len(before)
			require.Less(t, copied, 3*size, "bytes moved to a new buffer")
		}
	}
	_, err = io.WriteString(conn, "\r\n")
	require.NoError(t, err)
	require.Equal(t, "+OK", c.reply())
	require.Equal(t, size, s.Int("STRLEN", "k"))
}

func TestFewLargeRepliesAreBufferedForASlowReader(t *testing.T) {
	value := strings.Repeat("x", 100<<10)
	want := bulk(value)
	reply := scripted.Reply(fmt.Sprintf("$%d\r\n%s\r\n", len(value), value))
	script := func(req scripted.Request) (a scripted.Action) {
		if req.Token() == "big" {
			return reply
		}
		return a
	}

	requests := tally.Count(100, 200)
	bubble(t, script, &Dialer{MaxUnread: 1 << 20}, func(t *testing.T, s *scripted.Server, c *client) {
		c.send(slices.Repeat([]string{"GET big"}, requests)...)
		for i := range requests {
			time.Sleep(100 * time.Millisecond)
			require.True(t, c.reply() == want, "reply %d", i)
			synctest.Wait()
			if i >= firstGroup { // the first requests are sent together, before the size of their replies is known
				require.Less(t, c.unread(), 2*large)
			}
		}
	})
}

func TestClientThatNeverReadsIsDisconnected(t *testing.T) {
	value := strings.Repeat("x", 100<<10)
	bubble(t, first("", scripted.Action{}), &Dialer{MaxUnread: 1 << 20}, func(t *testing.T, s *scripted.Server, c *client) {
		var err error
		for n := 0; err == nil; n++ {
			require.Less(t, n, 20)
			_, err = c.conn.Write(request("GET " + value))
			// Outlast the time for which the connection pauses for a slow reader. During that
			// pause, requests are only queued and produce no replies.
			time.Sleep(2 * time.Second)
		}
		require.ErrorIs(t, err, ErrUnread)
		_, err = c.read()
		require.ErrorIs(t, err, ErrUnread)
		require.Zero(t, c.unread())
	})
}

func TestInlineCommandsParseAsInRedis(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	for _, line := range []string{
		`ECHO a`, "  ECHO\ta  ", `ECHO "a b"`, `ECHO 'a b'`, `ECHO ""`, `ECHO "\x41\x4g\n\r\t\b\a\"\q\\"`, `ECHO 'it\'s\n'`,
		`ECHO a"b c"`, `ECHO a\nb`, `ECHO "a"b`, `ECHO "a`, `ECHO 'a`, `ECHO "a\`, `ECHO "\x4"`,
	} {
		if line == `ECHO "a"b` && testserver.RedisVersion().Valkey {
			continue // the dialer rejects this line as Redis does; newer Valkey joins the two parts
		}
		var replies []string
		real, err := net.Dial("tcp", s.Addr())
		require.NoError(t, err)
		for _, c := range []*client{{t: t, conn: real}, dial(t, d, s.Addr())} {
			_, _ = fmt.Fprintf(c.conn, "%s\r\nPING\r\nQUIT\r\n", line)
			all, _ := io.ReadAll(c.conn)
			replies = append(replies, string(all))
		}
		_ = real.Close()
		require.Equal(t, replies[0], replies[1], line)
	}
}

// A web page can make a browser send an HTTP request to a local port. The server closes a
// connection that sends one, so it must never reach the shared connection.
func TestCommandsInAnHTTPRequestDoNotRun(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	other := dial(t, d, s.Addr())
	other.do([]string{"SET k v"}, "+OK")
	other.send("CLIENT ID")
	id := other.reply()
	for _, lines := range []string{"POST / HTTP/1.1\r\nDEL k\r\n", "GET / HTTP/1.1\r\nHost: x\r\n\r\nDEL k\r\n"} {
		c := dial(t, d, s.Addr())
		_, err := io.WriteString(c.conn, lines)
		require.Error(t, err)
	}
	other.do([]string{"GET k", "CLIENT ID"}, "$1 v", id)
}

// Cloud tokens change hourly, so the dialer must not keep a server connection for every password
// that was ever accepted.
func TestUnusedSessionsKeepFewConnections(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "ann", "on", "+@all", "~*")
	long := dial(t, d, s.Addr()) // a long-lived client that logs in again with each new token
	for i := range 3 * maxUnused {
		s.Text("ACL", "SETUSER", "ann", fmt.Sprint(">token", i))
		c := dial(t, d, s.Addr())
		for _, c := range []*client{c, long} {
			c.do([]string{fmt.Sprint("AUTH ann token", i), "INCR n"}, "+OK")
			c.reply()
		}
		require.NoError(t, c.conn.Close())
	}
	// The long-lived client accounts for up to two more connections: it keeps the shared connection
	// for its old password until the one for the new password is ready.
	eventually(t, "connections are closed", func() bool { return connections(s) <= maxUnused+2 })
	long.do([]string{"GET n"}, bulk(fmt.Sprint(6*maxUnused)))
	long.do([]string{"AUTH ann wrong"}, "-WRONGPASS invalid username-password pair or user is disabled.")
	long.do([]string{"GET n"}, bulk(fmt.Sprint(6*maxUnused)))
}

func TestUnusedConnectionsAreClosedInSeconds(t *testing.T) {
	bubble(t, first("", scripted.Action{}), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
		d := c.conn.(*Conn).dialer
		c.do([]string{"GET a"}, "$1 a")
		var burst []*client
		for range 3 * maxSpare {
			other := dial(t, d, "server")
			other.ask("WATCH k")
			burst = append(burst, other)
		}
		for _, other := range burst {
			other.ask("UNWATCH")
		}
		reader, writer := burst[0], burst[1]
		for _, command := range []string{"SELECT 1", "GET a", "SELECT 0"} {
			reader.ask(command)
		}
		for _, command := range []string{"SELECT 2", "SET a 1", "SELECT 0"} {
			writer.ask(command)
		}
		require.Equal(t, 3*maxSpare, d.Usage().Spare)
		time.Sleep(time.Second)
		require.Equal(t, maxSpare, d.Usage().Spare)
		require.Equal(t, 3, d.Usage().Shared)
		time.Sleep(spareTime)
		require.Zero(t, d.Usage().Spare)
		require.Equal(t, 2, d.Usage().Shared, "a WAIT needs the connection of the write")
		require.NoError(t, writer.conn.Close())
		time.Sleep(spareTime + time.Second)
		require.Equal(t, 1, d.Usage().Shared)
	})
}
