package vconn

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/cluster"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// keyOn returns a key in the given third (0, 1 or 2) of the slot range.
func keyOn(third int) string {
	for i := 0; ; i++ {
		if key := fmt.Sprint("k", i); int(cluster.Slot([]byte(key)))*3/cluster.Slots == third {
			return key
		}
	}
}

// awaitAnswersExpired waits until d no longer treats any recent reply as proof that a master is
// responsive.
func awaitAnswersExpired(t *testing.T, d *Dialer) {
	eventually(t, "the recent answers expire", func() bool {
		d.answered.mu.Lock()
		defer d.answered.mu.Unlock()
		return time.Now().After(d.answered.mu.until)
	})
}

// awaitLoginChecksExpired waits until d must check a new anonymous client with the server again.
func awaitLoginChecksExpired(t *testing.T, d *Dialer) {
	for _, b := range d.backends() {
		eventually(t, "the last login check expires", func() bool {
			b.checking <- struct{}{}
			defer func() { <-b.checking }()
			return time.Since(b.checked) > time.Second
		})
	}
}

// Timeouts and failover are effectively disabled, so each reply proves that the command avoided the
// frozen master.
func TestFrozenMasterBlocksOnlyItsOwnKeys(t *testing.T) {
	// Not parallel: its many stalled clients keep polling the topology, which is slow under the race detector.
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "600000")
	for _, n := range nodes.Nodes {
		n.Text("ACL", "SETUSER", "ann", "on", ">pw", "+@all", "~*", "&*")
		n.Text("ACL", "SETUSER", "bob", "on", ">pw", "+@all", "~*", "&*")
		n.Text("ACL", "SETUSER", "default", "-acl") // without ACL GETUSER, checking an anonymous client takes a new connection
	}
	frozen, live := nodes.Master(0), keyOn(1)
	// Each case has its own Dialer, which has not noticed the freeze yet.
	cases := []struct {
		old      bool // the client has logged in before the freeze
		commands []string
		want     string // substring expected in the last reply
	}{
		{false, []string{"AUTH ann pw", "GET " + live}, "$-1"},
		{false, []string{"AUTH bob pw", "GET " + live}, "$-1"}, // new credentials need a new shared connection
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
		d.Options.DialTimeout = time.Hour
		d.Options.Engine.ReadTimeout = time.Hour
		d.Options.Engine.MaxOutage = time.Hour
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
	for _, c := range clients {
		d := c.conn.(*Conn).dialer
		awaitLoginChecksExpired(t, d)
		awaitAnswersExpired(t, d)
	}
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

// lateEcho simulates a slow server by delaying every reply that contains "slowly".
type lateEcho struct{ net.Conn }

func (c lateEcho) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if bytes.Contains(p[:n], []byte("slowly")) {
		time.Sleep(3 * slowMasterDelay)
	}
	return n, err
}

// Another master always answers PING before the slow reply arrives. The command would move between
// masters forever unless the dialer waited longer after each move.
func TestACommandThatIsSlowOnEveryMasterFinishes(t *testing.T) {
	t.Parallel()
	nodes, d := testserver.StartCluster(t, "--cluster-node-timeout", "60000"), &Dialer{FindCluster: true}
	d.Options.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return lateEcho{conn}, nil
	}
	t.Cleanup(func() { _ = d.Close() })
	c := dial(t, d, nodes.Master(0).Addr())
	require.NoError(t, c.conn.SetDeadline(time.Now().Add(time.Minute)))
	c.do([]string{"ECHO slowly"}, "$6 slowly")
}

func TestUnpauseAndKillReachEveryMasterThatAnswers(t *testing.T) {
	// Not parallel: its last clients must discover the cluster within their short MaxOutage.
	nodes := testserver.StartCluster(t, "--cluster-node-timeout", "600000")
	var masters []*testserver.Redis
	for third := range 3 {
		masters = append(masters, nodes.Master(int(cluster.Slot([]byte(keyOn(third))))))
		masters[third].Text("ACL", "SETUSER", "ann", "on", ">pw", "+@all", "~*")
		masters[third].Text("ACL", "SETUSER", "id", "on", ">pw", "+@all", "-client", "~*")
	}
	// join returns a client that has used all masters.
	join := func(d *Dialer) *client {
		c := dial(t, d, masters[2].Addr())
		require.NoError(t, c.conn.SetDeadline(time.Now().Add(time.Minute)))
		for third := range 3 {
			c.do([]string{"EXISTS " + keyOn(third)}, ":0")
		}
		return c
	}
	// strand pauses writes on a master. It returns a client whose write is blocked there, and a
	// client logged in as ann.
	strand := func(third int) (writer, ann *client) {
		writer, ann = dialDirect(t, masters[third]), dialDirect(t, masters[third])
		for _, c := range []*client{writer, ann} {
			require.NoError(t, c.conn.SetDeadline(time.Now().Add(time.Minute)))
		}
		ann.do([]string{"AUTH ann pw"}, "+OK")
		writer.do([]string{"CLIENT PAUSE 600000 WRITE", "DEL " + keyOn(third)}, "+OK")
		awaitBlocked(t, masters[third], 1)
		return writer, ann
	}
	requireEOF := func(c *client) {
		_, err := c.read()
		require.ErrorIs(t, err, io.EOF)
	}

	// With timeouts effectively disabled, the commands must reach the other masters whichever
	// master is frozen.
	patient := &Dialer{FindCluster: true}
	patient.Options.DialTimeout = time.Hour
	patient.Options.Engine.ReadTimeout = time.Hour
	patient.Options.Engine.MaxOutage = time.Hour
	t.Cleanup(func() { _ = patient.Close() })
	for i, frozen := range masters {
		unpauser := join(patient)
		killer := join(patient)
		admin := join(patient)
		victim := join(patient)
		id := victim.ask("CLIENT", "ID")[1:]
		writer1, ann1 := strand((i + 1) % 3)
		writer2, ann2 := strand((i + 2) % 3)
		frozen.Stop()
		awaitAnswersExpired(t, patient)
		unpauser.send("CLIENT UNPAUSE")
		require.Equal(t, ":0 :0", writer1.reply()+" "+writer2.reply())
		killer.send("CLIENT KILL USER ann")
		requireEOF(ann1)
		requireEOF(ann2)
		admin.do([]string{"CLIENT KILL ID " + id}, ":1")
		requireEOF(victim)
		frozen.Cont()
		require.Equal(t, "+OK :2", unpauser.reply()+" "+killer.reply())
	}

	// A NOPERM error is passed on, and a user named "id" is not mistaken for the ID filter.
	direct, virtual := dialDirect(t, masters[1]), join(patient)
	direct.do([]string{"AUTH id pw"}, "+OK")
	virtual.do([]string{"AUTH id pw"}, "+OK")
	require.Contains(t, virtual.ask("CLIENT UNPAUSE"), "-NOPERM")
	join(patient).ask("CLIENT KILL USER id")
	requireEOF(virtual)
	require.NotContains(t, masters[1].Text("CLIENT", "LIST"), fmt.Sprintf("addr=%s ", direct.conn.LocalAddr()))

	// If one master is down, the reply is an error, but the other masters still run the command.
	hasty := &Dialer{FindCluster: true, ErrorReplies: true}
	hasty.Options.Engine.MaxOutage = testserver.ShortTimeout
	t.Cleanup(func() { _ = hasty.Close() })
	unpauser := join(hasty)
	killer := join(hasty)
	victim := join(hasty)
	victim.do([]string{"AUTH ann pw"}, "+OK")
	writer, ann := strand(1)
	masters[0].Kill9()
	unpauser.send("CLIENT UNPAUSE")
	killer.send("CLIENT KILL USER ann")
	require.Contains(t, unpauser.reply(), "-UNCERTAIN")
	require.Contains(t, killer.reply(), "-UNCERTAIN")
	require.Equal(t, ":0", writer.reply())
	requireEOF(ann)
	requireEOF(victim)
}
