package vconn

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testserver"
)

// keyOn returns a key whose slot is in the first, second or last third.
func keyOn(third int) string {
	for i := 0; ; i++ {
		if key := fmt.Sprint("k", i); int(cluster.Slot([]byte(key)))*3/cluster.Slots == third {
			return key
		}
	}
}

// No timeout or failover ends the wait for the frozen master, so each reply proves that it was avoided.
func TestAFrozenMasterHoldsUpOnlyItsOwnKeys(t *testing.T) {
	t.Parallel()
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "600000")
	for _, n := range nodes.Nodes {
		n.Text("ACL", "SETUSER", "ann", "on", ">pw", "+@all", "~*", "&*")
		n.Text("ACL", "SETUSER", "bob", "on", ">pw", "+@all", "~*", "&*")
		n.Text("ACL", "SETUSER", "default", "-acl") // so that each anonymous client needs a new connection
	}
	frozen, live := nodes.Master(0), keyOn(1)
	// Each case has its own Dialer, which has not noticed the freeze yet.
	cases := []struct {
		old      bool // the client has logged in before the freeze
		commands []string
		want     string // in the last reply
	}{
		{false, []string{"AUTH ann pw", "GET " + live}, "$-1"},
		{false, []string{"AUTH bob pw", "GET " + live}, "$-1"}, // a new session
		{false, []string{"AUTH ann wrong"}, "-WRONGPASS"},
		{false, []string{"HELLO 3 AUTH ann pw SETNAME x"}, "proto :3"},
		{false, []string{"PING"}, "+PONG"},
		{true, []string{"INFO server"}, "tcp_port"},
		{true, []string{"SELECT 0"}, "+OK"},
		{true, []string{"CLIENT SETNAME x", "CLIENT INFO"}, "name=x"},
		{true, []string{"EVAL return(7) 0"}, ":7"},
		{true, []string{"EVAL return(8) 1 " + live, "EVALSHA " + digest("return(8)") + " 1 " + live}, ":8"},
		{true, []string{"PUBLISH " + keyOn(0) + " x"}, ":"},
		{true, []string{"SUBSCRIBE c"}, "subscribe"},
		{true, []string{"MULTI", "TIME", "EXEC"}, "*1 *2"},
		{true, []string{"MULTI", "GET " + live, "EXEC"}, "*1 $-1"},
		{true, []string{"NOSUCH"}, "-ERR unknown command"},
		{true, []string{"WAIT 0 1"}, ":"},
	}
	clients := make([]*client, len(cases))
	for i, c := range cases {
		d := &Dialer{FindCluster: true}
		d.Options.DialTimeout, d.Options.Engine.ReadTimeout, d.Options.Engine.MaxOutage = time.Hour, time.Hour, time.Hour
		t.Cleanup(func() { _ = d.Close() })
		dial(t, d, frozen.Addr()).do([]string{"GET " + keyOn(0)}, "$-1")
		clients[i] = dial(t, d, frozen.Addr())
		clients[i].do([]string{"AUTH ann pw", "GET " + keyOn(0)}, "+OK", "$-1")
		if !c.old {
			clients[i] = dial(t, d, frozen.Addr())
		}
	}
	frozen.Stop()
	defer frozen.Cont()
	time.Sleep(time.Second) // the last check of an anonymous login expires, and so does justNow
	for i, c := range cases {
		require.NoError(t, clients[i].conn.SetDeadline(time.Now().Add(time.Minute)))
		clients[i].send(c.commands[:len(c.commands)-1]...)
		if len(c.commands) == 1 {
			clients[i].send(c.commands...)
		}
	}
	for i, c := range cases {
		if n := len(c.commands) - 1; n > 0 {
			for range n {
				clients[i].reply()
			}
			clients[i].send(c.commands[n])
		}
		reply, err := clients[i].read()
		require.NoError(t, err, c.commands)
		require.Contains(t, reply, c.want, c.commands)
	}
}
