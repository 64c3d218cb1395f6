package vconn

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// ioredis sends a script's source only once per connection. If the dialer did not reload scripts
// after a hidden reconnect, BullMQ would get NOSCRIPT forever.
func TestScriptsSurviveAHiddenReconnect(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	c := dial(t, d, s.Addr())
	call := func(script string) string { return "EVALSHA " + digest(script) + " 0" }
	c.do([]string{"EVAL return(0) 0", "SCRIPT FLUSH", "EVAL return(1) 0", "MULTI", "EVAL return(2) 0", "EXEC", "SCRIPT LOAD return(3)", "SELECT 1"},
		":0", "+OK", ":1", "+OK", "+QUEUED", "*1 :2", bulk(digest("return(3)")), "+OK")
	for _, first := range []string{"SET k v", "WATCH k"} {
		kill(t, s, d)
		s.Restart()
		c.do([]string{first, "MULTI", call("return(1)"), call("return(2)"), "EXEC", call("return(3)")}, "+OK", "+OK", "+QUEUED", "+QUEUED", "*2 :1 :2", ":3")
		require.Contains(t, c.ask(call("return(0)")), "-NOSCRIPT")
	}
	s.Text("SCRIPT", "FLUSH")
	require.Contains(t, c.ask(call("return(1)")), "-NOSCRIPT", "as on a direct connection")
}

func TestAClientWhoseScriptCannotBeRestoredIsClosed(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	c, uncached := dial(t, d, s.Addr()), "return(1)--"+strings.Repeat("x", 1<<20)
	c.do([]string{"EVAL " + uncached + " 0"}, ":1")
	kill(t, s, d)
	s.Restart()
	c.send("MULTI", "EVALSHA "+digest(uncached)+" 0", "EXEC")
	_, err := c.read()
	require.Equal(t, io.EOF, err, "nothing ran, so the client may retry")
}

func TestDigestFindsTheSourceInItsPipeline(t *testing.T) {
	t.Parallel()
	nodes, d := testserver.StartCluster(t, "--cluster-node-timeout", "60000"), &Dialer{FindCluster: true}
	t.Cleanup(func() { _ = d.Close() })
	c := dial(t, d, nodes.Addrs()[0])
	c.ask("GET k") // a client's first step has only one request

	for n, spell := range []func(string) string{strings.ToLower, strings.ToUpper} {
		script := fmt.Sprintf("return(%d)", n)
		commands := []string{"EVAL " + script + " 1 k"}
		for i := range 30 {
			commands = append(commands, fmt.Sprint("EVALSHA ", spell(digest(script)), " 1 k", i))
		}
		c.do(commands, slices.Repeat([]string{fmt.Sprint(":", n)}, len(commands))...)
	}
}
