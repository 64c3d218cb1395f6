package vconn

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

const noAuth = "-NOAUTH Authentication required."

func TestNewClientsNeedAPasswordThatIsSetAtRunTime(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	old, others := dial(t, d, s.Addr()), dial(t, d, s.Addr())
	others.do([]string{"SELECT 1", "WATCH k", "UNWATCH"}, "+OK", "+OK", "+OK")
	old.do([]string{"CONFIG SET requirepass secret", "INCR n"}, "+OK", ":1")
	for _, command := range []string{"INCR n", "SELECT 1", "HELLO 2", "MULTI", "WATCH k", "SUBSCRIBE c", "CLIENT SETNAME a", "CLIENT LIST"} {
		dial(t, d, s.Addr()).do([]string{command, "INCR n", "AUTH secret", "GET n"}, noAuth, noAuth, "+OK", "$1 1")
	}
	others.do([]string{"RESET", "GET n"}, "+RESET", noAuth)
	old.do([]string{"ACL SETUSER default nopass"}, "+OK")
	others.do([]string{"GET n"}, "$1 1")
}

func TestPasswordCheckKeepsTheUserSetByOnConnect(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "ann", "on", ">pw", "+@all")
	d.Options.OnConnect = func(ctx context.Context, c *redis.Conn) error { return c.Do(ctx, redis.NewCmd("AUTH", "ann", "pw")) }
	for range 2 {
		dial(t, d, s.Addr()).do([]string{"ACL WHOAMI"}, "$3 ann")
	}
	s.Text("CONFIG", "SET", "requirepass", "secret")
	eventually(t, "new clients are refused", func() bool { return dial(t, d, s.Addr()).ask("PING") == noAuth })
}

func TestACLChangesApplyAsOnADirectConnection(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{Password: "secret"})
	d.ErrorReplies = true
	s.Text("ACL", "SETUSER", "ann", "on", ">old", "+@all", "~*")
	c := dial(t, d, s.Addr())
	c.do([]string{"AUTH ann old", "INCR n"}, "+OK", ":1")
	s.Text("ACL", "SETUSER", "ann", "<old", ">new", "-get")
	c.do([]string{"INCR n"}, ":2")
	require.Contains(t, c.ask("GET n"), "-NOPERM")
	late := dial(t, d, s.Addr())
	require.Contains(t, late.ask("AUTH ann old"), "-WRONGPASS")
	late.do([]string{"INCR n", "AUTH ann new", "INCR n"}, noAuth, "+OK", ":3")
	s.Text("ACL", "DELUSER", "ann")
	awaitDisconnected(t, d)
	c.send("INCR n")
	c.requireClosed()
}

func TestLoginKeepsTheDatabaseWhenACLDeniesSelect(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "ann", "on", ">pw", "+get", "~*")
	dial(t, d, s.Addr()).do([]string{"SELECT 2", "SET k v", "AUTH ann pw", "GET k"}, "+OK", "+OK", "+OK", "$1 v")
}

func TestResetDoesNotReturnToTheDialersCredentials(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{Password: "secret"})
	s.Text("ACL", "SETUSER", "ann", "on", ">pw", "+get", "+watch", "~*")
	d.Options.Password = "secret"
	dial(t, d, s.Addr()).do([]string{"RESET", "INCR n"}, "+RESET", ":1")
	dial(t, d, s.Addr()).do([]string{"AUTH ann pw", "RESET", "INCR n", "RESET", "INCR n"}, "+OK", "+RESET", noAuth, "+RESET", noAuth)
	dial(t, d, s.Addr()).do([]string{"WATCH k", "AUTH ann pw", "RESET", "INCR n"}, "+OK", "+OK", "+RESET", noAuth)
}

func TestRequestSizeIsLimitedBeforeLogin(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{Password: "secret"})
	for start, want := range map[string]string{
		"*11\r\n": "multibulk", "*2\r\n$3\r\nGET\r\n$16385\r\n": "bulk", string(request("DEL 1 2 3 4 5 6 7 8 9 10")): "multibulk",
	} {
		c := dial(t, d, s.Addr())
		_, _ = io.WriteString(c.conn, start)
		require.Equal(t, "-ERR Protocol error: unauthenticated "+want+" length", c.reply())
		c.requireClosed()
	}
	c := dial(t, d, s.Addr())
	for b := append(request("AUTH secret"), request("SET k "+strings.Repeat("x", 1<<20))...); len(b) > 0; {
		n, err := c.conn.Write(b[:min(len(b), 4096)])
		require.NoError(t, err)
		b = b[n:]
	}
	c.do(nil, "+OK", "+OK")
}

// Redis 8 may drop the reply to a failed AUTH, which would misalign all later replies on a shared
// connection.
func TestFailedLoginsDoNotDisturbOtherClients(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "ann", "on", ">old", "+@all", "~*")
	busy, late := dial(t, d, s.Addr()), dial(t, d, s.Addr())
	busy.do([]string{"AUTH ann old"}, "+OK")
	s.Text("ACL", "SETUSER", "ann", "resetpass", ">new")
	for n := range 20 {
		busy.send(slices.Repeat([]string{"INCR n"}, 50)...)
		require.Contains(t, late.ask("AUTH ann old"), "-WRONGPASS")
		for i := range 50 {
			require.Equal(t, fmt.Sprint(":", 50*n+i+1), busy.reply())
		}
	}
	require.Contains(t, late.ask("HELLO 2 AUTH ann old"), "-WRONGPASS")
	require.Contains(t, s.Text("CLIENT", "LIST"), "cmd=incr ", "the last command of the shared connection")
}

func TestAnEmptyPasswordIsRefused(t *testing.T) {
	t.Parallel()
	for password, want := range map[string]string{"": "-ERR AUTH", "secret": "-WRONGPASS"} {
		s, d := server(t, testserver.RedisOptions{Password: password})
		c := dial(t, d, s.Addr())
		_, _ = io.WriteString(c.conn, "AUTH ''\r\n")
		require.Contains(t, c.reply(), want)
	}
}
