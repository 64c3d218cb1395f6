package vconn

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestClientCommandsApplyToOneVirtualConnection(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	worker := dial(t, d, s.Addr())
	idle := dial(t, d, s.Addr())
	admin := dial(t, d, s.Addr())
	worker.do([]string{"CLIENT SETNAME worker", "SELECT 2"}, "+OK", "+OK")
	id, idleID := worker.ask("CLIENT ID")[1:], idle.ask("CLIENT ID")[1:]
	require.NotEqual(t, id, idleID)
	require.Contains(t, idle.ask("HELLO 3 SETNAME idle"), "id :"+idleID+" ")
	require.Regexp(t, "^=[0-9]+ txt:id="+idleID+" .* name=idle ", idle.ask("CLIENT INFO"))

	worker.send("BRPOP q 0")
	awaitBlocked(t, s, 1)
	require.Contains(t, s.Text("CLIENT", "LIST"), "name=worker ")
	list := admin.ask("CLIENT LIST")
	require.Regexp(t, "id="+id+" .* name=worker .* flags=b .*db=2 .*cmd=brpop ", list)
	require.Equal(t, 1, strings.Count(list, "name=worker "))
	require.Regexp(t, `^\$[0-9]+ id=`+idleID+" .* name=idle .*$", admin.ask("CLIENT LIST ID", idleID))
	admin.do([]string{"CLIENT LIST TYPE pubsub", "CLIENT UNBLOCK " + idleID, "CLIENT UNBLOCK " + id}, "$0", ":0", ":1")
	require.Equal(t, "*-1", worker.reply())
	worker.send("BRPOP q 0")
	awaitBlocked(t, s, 1)
	admin.do([]string{"CLIENT UNBLOCK " + id + " ERROR"}, ":1")
	require.Contains(t, worker.reply(), "-UNBLOCKED")
	worker.do([]string{"BRPOP q 0.01", "CLIENT ID"}, "*-1", ":"+id)
	eventually(t, "no pooled connection keeps the name", func() bool { return !strings.Contains(s.Text("CLIENT", "LIST"), "name=worker") })

	s.Text("ACL", "SETUSER", "ann", "on", ">pw", "+get")
	idle.do([]string{"AUTH ann pw"}, "+OK")
	for _, command := range []string{"LIST", "KILL ID " + id, "UNBLOCK " + id, "SETNAME x", "ID"} {
		require.Contains(t, idle.ask("CLIENT", command), "-NOPERM")
	}
	admin.do([]string{"CLIENT KILL ID " + id, "PING"}, ":1", "+PONG")
	worker.requireClosed()
}

func TestInvalidationsAndMonitorOutputReachTheirClient(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	listener := dial(t, d, s.Addr())
	reader := dial(t, d, s.Addr())
	monitor := dial(t, d, s.Addr())
	id := listener.ask("CLIENT ID")
	listener.ask("SUBSCRIBE __redis__:invalidate")
	reader.do([]string{"CLIENT TRACKING on REDIRECT " + id[1:], "CLIENT GETREDIR", "GET k"}, "+OK", id, "$-1")
	monitor.do([]string{"MONITOR"}, "+OK")
	s.Text("SET", "k", "v")
	require.Contains(t, listener.reply(), "__redis__:invalidate *1 $1 k")
	require.Contains(t, monitor.reply(), `"SET" "k" "v"`)
}
