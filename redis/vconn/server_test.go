package vconn

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestVirtualConnectionsShareOneServerConnection(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	var all sync.WaitGroup
	for i := range 50 {
		c := dial(t, d, s.Addr())
		all.Go(func() {
			for n := range tally.Count(10, 50) {
				c.do([]string{fmt.Sprint("INCR n", i), fmt.Sprint("GET n", i)}, fmt.Sprint(":", n+1), bulk(fmt.Sprint(n+1)))
			}
		})
	}
	all.Wait()
	require.Equal(t, 1, connections(s))
}

func bulk(text string) string { return fmt.Sprintf("$%d %s", len(text), text) }

func TestRequestsMayArriveInPieces(t *testing.T) {
	// Not parallel: under the race detector, its large buffers stall the other tests.
	s, d := server(t, testserver.RedisOptions{})
	c := dial(t, d, s.Addr())
	for _, b := range append(append(request("SET k v"), "PING\r\n\r\n"...), request("GET k")...) {
		_, err := c.conn.Write([]byte{b})
		require.NoError(t, err)
	}
	for _, want := range []string{"+OK", "+PONG", "$1 v"} {
		require.Equal(t, want, c.reply())
	}
	large := strings.Repeat("x", 3<<20)
	c.do([]string{"SET k " + large, "GET k"}, "+OK", bulk(large))

	_, err := c.conn.Write([]byte("*1\r\n:5\r\n"))
	require.Error(t, err)
	require.Contains(t, c.reply(), "-ERR Protocol error")
	c = dial(t, d, s.Addr())
	c.do([]string{"GET k"}, bulk(large)) // the protocol error does not affect other clients
}

func TestRepliesStayInOrderForALaggingReader(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	c := dial(t, d, s.Addr())
	for i := range 6000 {
		c.send(fmt.Sprint("ECHO ", i))
		if i >= 2000 {
			require.Equal(t, bulk(fmt.Sprint(i-2000)), c.reply())
		}
	}
}

func TestDedicatedConnectionIsHeldOnlyWhileNeeded(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	a, b := dial(t, d, s.Addr()), dial(t, d, s.Addr())

	a.do([]string{"RPUSH q 1", "BLPOP q 0"}, ":1", "*2 $1 q $1 1")
	a.send("BLPOP q 0")
	b.do([]string{"PING"}, "+PONG") // b is not blocked by a's BLPOP
	b.do([]string{"RPUSH q 2"}, ":1")
	require.Equal(t, "*2 $1 q $1 2", a.reply())

	a.do([]string{"MULTI"}, "+OK")
	a.do([]string{"INCR n"}, "+QUEUED")
	b.do([]string{"INCR n"}, ":1") // b's command is not part of a's transaction
	a.do([]string{"EXEC"}, "*1 :2")

	a.do([]string{"WATCH n", "GET n"}, "+OK", "$1 2")
	b.do([]string{"INCR n"}, ":3")
	a.do([]string{"MULTI", "INCR n", "EXEC"}, "+OK", "+QUEUED", "*-1")
	require.Nil(t, a.conn.(*Conn).describe().link)
	require.Equal(t, 2, connections(s), "the shared one and one that is kept for the next")

	a.do([]string{"MULTI", "INCR n", "BLPOP none 0", "EXEC"}, "+OK", "+QUEUED", "+QUEUED", "*2 :4 *-1")
	require.Nil(t, a.conn.(*Conn).describe().link)
	a.do([]string{"EXEC"}, "-ERR EXEC without MULTI")
}

func TestSubscriptionUsesADedicatedConnection(t *testing.T) {
	t.Parallel()
	for _, hello := range []string{"HELLO 2", "HELLO 3"} {
		s, d := server(t, testserver.RedisOptions{})
		a, b := dial(t, d, s.Addr()), dial(t, d, s.Addr())
		a.send(hello)
		a.reply()
		a.send("SUBSCRIBE c1 c2")
		require.Contains(t, a.reply(), "subscribe $2 c1 :1")
		require.Contains(t, a.reply(), "subscribe $2 c2 :2")
		b.do([]string{"PUBLISH c1 hi"}, ":1")
		require.Contains(t, a.reply(), "message $2 c1 $2 hi")
		require.NoError(t, a.conn.Close())
		eventually(t, "the subscription ends", func() bool { return s.Int("PUBLISH", "c1", "x") == 0 })
	}
}

func TestEachClientHasItsOwnSessionState(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{Password: "secret"})
	d.FindCluster = true // cluster detection must also work with this standalone server
	s.Text("ACL", "SETUSER", "ann", "on", ">pw", "+@all", "~*")
	a, b := dial(t, d, s.Addr()), dial(t, d, s.Addr())
	a.send("GET k")
	require.Contains(t, a.reply(), "-NOAUTH")
	a.send("AUTH wrong")
	require.Contains(t, a.reply(), "-WRONGPASS")
	a.do([]string{"AUTH secret", "SELECT 3", "SET k 3", "CLIENT SETNAME me", "CLIENT GETNAME"}, "+OK", "+OK", "+OK", "+OK", "$2 me")
	b.send("HELLO 3 AUTH ann pw SETNAME her")
	require.Contains(t, b.reply(), "proto :3")
	b.do([]string{"GET k", "ACL WHOAMI", "CLIENT GETNAME"}, "_", "$3 ann", "$3 her")
	b.do([]string{"SELECT 3", "GET k", "SELECT 999"}, "+OK", "$1 3", "-ERR DB index is out of range")
	b.do([]string{"GET k", "CLIENT GETNAME"}, "$1 3", "$3 her")
	s.Text("ACL", "SETUSER", "bob", "on", ">pw", "+@all", "-multi", "~*")
	b.do([]string{"AUTH bob pw"}, "+OK")
	b.do([]string{"MULTI", "INCR k"}, "+OK", "+QUEUED")
	b.send("EXEC")
	require.Contains(t, b.reply(), "-NOPERM")
	b.do([]string{"GET k"}, "$1 3")
	b.do([]string{"RESET"}, "+RESET")
	b.send("GET k")
	require.Contains(t, b.reply(), "-NOAUTH")
	b.do([]string{"QUIT"}, "+OK")
	_, err := b.read()
	require.Error(t, err)
}

func TestClientUnpauseReachesAPausedServer(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	a, b := dial(t, d, s.Addr()), dial(t, d, s.Addr())
	a.do([]string{"CLIENT PAUSE 100000 WRITE"}, "+OK")
	b.send("INCR n")
	awaitBlocked(t, s, 1)
	dial(t, d, s.Addr()).do([]string{"CLIENT UNPAUSE"}, "+OK")
	require.Equal(t, ":1", b.reply())
}
