package vconn

import (
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestNoRequestOrReplyOfOneClientClosesTheSharedConnection(t *testing.T) {
	// Not parallel: under the race detector, its large buffers stall the other tests.
	for _, outputLimit := range []string{"normal 0 0 0", "normal 1mb 0 0"} {
		s, d := server(t, testserver.RedisOptions{})
		s.Text("SETRANGE", "big", "30000000", "x")
		for name, value := range map[string]string{"proto-max-bulk-len": "1mb", "client-query-buffer-limit": "1mb", "client-output-buffer-limit": outputLimit} {
			s.Text("CONFIG", "SET", name, value)
		}
		other := dial(t, d, s.Addr())
		other.do([]string{"SET k v"}, "+OK")
		shared := strings.Fields(s.Text("CLIENT", "LIST"))
		shared = shared[slices.Index(shared, "cmd=set")-slices.IndexFunc(shared, func(f string) bool { return strings.HasPrefix(f, "cmd=") }):]
		value := strings.Repeat("x", 400<<10)
		for _, raw := range []string{
			"*1\r\n$04\r\nPING\r\n", "*01\r\n$4\r\nPING\r\n", "*1\r\n$4\r\nPINGxx", "*1\r\n$6\r\nquit\x00x\r\n", "*1\r\n$6\r\npost\x00x\r\n",
			string(request("SET k " + value + value + value)),
			"MULTI\r\n" + strings.Repeat(string(request("SET x "+value)), 5) + "EXEC\r\n",
			"GET big\r\n", "MULTI\r\nGET big\r\nEXEC\r\n",
			"EVAL 'local t = {} for i = 1, 500 do t = {t} end return t' 0\r\n",
			"EVAL 'return {ok = string.rep(\"x\", 2000000)}' 0\r\n",
			"EVAL 'return {err = \"ERR Protocol error: mine\"}' 0\r\n",
			"CLIENT REPLY OFF\r\nGET k\r\n", "MULTI\r\nSELECT 1\r\nHELLO 3\r\nEXEC\r\n", "WATCH k\r\nEXEC\r\nMULTI\r\nDISCARD x\r\n",
		} {
			c := dial(t, d, s.Addr())
			_, _ = io.WriteString(c.conn, raw+"QUIT\r\n")
			_, _ = io.Copy(io.Discard, c.conn)
			other.do([]string{"SET k v", "WATCH z", "MULTI", "GET k", "EXEC"}, "+OK", "+OK", "+OK", "+QUEUED", "*1 $1 v")
			require.Contains(t, s.Text("CLIENT", "LIST"), shared[0]+" "+shared[1], "%.60q", raw)
		}
	}
}

func TestClientReplySuppressesRepliesOfItsClientOnly(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	c := dial(t, d, s.Addr())
	c.do([]string{"CLIENT REPLY SKIP", "INCR n", "INCR n", "CLIENT REPLY OFF", "INCR n"}, ":2")
	dial(t, d, s.Addr()).do([]string{"PING"}, "+PONG")
	c.do([]string{"MULTI", "INCR n", "EXEC", "CLIENT REPLY ON", "INCR n"}, "+OK", ":5")
}

func TestATransactionIsLimitedByBytes(t *testing.T) {
	// Not parallel: under the race detector, its large buffers stall the other tests.
	s, d := server(t, testserver.RedisOptions{})
	d.MaxRequest = 2 << 20
	c := dial(t, d, s.Addr())
	c.send(slices.Concat([]string{"MULTI"}, slices.Repeat([]string{"INCR n"}, 70000), []string{"EXEC", "QUIT"})...)
	replies, err := io.ReadAll(c.conn)
	require.NoError(t, err)
	require.Equal(t, 70000, strings.Count(string(replies), "+QUEUED"))
	set := "SET k " + strings.Repeat("x", 1<<20)
	dial(t, d, s.Addr()).do([]string{"MULTI", "INCR n", set, set, "INCR n", "EXEC", "GET n"}, "+OK", "+QUEUED", "+QUEUED",
		"-ERR the transaction exceeds the limit of 2097152 bytes", "+QUEUED", "-EXECABORT Transaction discarded because of previous errors.", "$5 70000")
}

func TestAnOutputLimitThatAClientSetsAppliesAtOnce(t *testing.T) {
	// Not parallel: under the race detector, its large buffers stall the other tests.
	s, d := server(t, testserver.RedisOptions{})
	s.Text("SETRANGE", "big", "30000000", "x")
	c := dial(t, d, s.Addr())
	_, _ = io.WriteString(c.conn, "CONFIG SET client-output-buffer-limit 'normal 1mb 0 0'\r\n")
	require.Equal(t, "+OK", c.reply())
	shared := regexp.MustCompile(`(?m)^(id=\d+ addr=\S+) .*cmd=config`).FindStringSubmatch(s.Text("CLIENT", "LIST"))
	require.NotNil(t, shared)
	c.send("GETRANGE big 0 -1") // Valkey 9 sends a GET's value without a copy, and a fast reader then escapes the limit
	c.requireClosed()
	require.Contains(t, s.Text("CLIENT", "LIST"), shared[1], "the shared connection")
}
