package vconn

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/faults/proxy"
	"github.com/fdengine/fullduplex/internal/testserver"
)

// WAIT ran on a connection that had not made the writes, and confirmed them for a halted replica.
func TestWaitCoversTheClientsOwnWrites(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{Args: []string{"--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "1000"}})
	d.ErrorReplies = true
	host, port, _ := net.SplitHostPort(s.Addr())
	replica := testserver.StartRedis(t, testserver.RedisOptions{Args: []string{"--replicaof", host, port}})
	s.Text("ACL", "SETUSER", "keys", "on", ">pw", "+@all", "~*", "resetchannels")
	s.Text("ACL", "SETUSER", "narrow", "on", ">pw", "+@all", "~k", "resetchannels")
	c := dial(t, d, s.Addr())
	for _, between := range []string{"PING", "WATCH k", "UNWATCH", "SELECT 1", "AUTH keys pw"} {
		c.do([]string{"SET k 1", "WAIT 1 0"}, "+OK", ":1")
		replica.Stop()
		c.do([]string{"SET k 2"}, "+OK")
		c.ask(between)
		c.do([]string{"WAIT 1 20"}, ":0")
		dial(t, d, s.Addr()).do([]string{"SET k 3", "MULTI", "WAIT 1 0", "EXEC"}, "+OK", "+OK", "+QUEUED", "*1 :0")
		replica.Cont()
	}
	c.do([]string{"DBSIZE", "AUTH narrow pw"}, ":1", "+OK")
	require.Contains(t, c.ask("WAIT 1 0"), "-ERR WAIT cannot cover writes on a shared connection: NOPERM")

	c = dial(t, d, s.Addr())
	c.do([]string{"SET lost 1"}, "+OK")
	s.Kill9()
	s.Restart()
	require.Contains(t, c.ask("WAIT 1 0"), "-UNCERTAIN")
	c.requireClosed()
}

func TestWaitCoversWritesFromBeforeARenewal(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	d.Options.MaxAge = 100 * time.Millisecond
	c := dial(t, d, s.Addr())
	dials := func() string {
		_, count, _ := strings.Cut(s.Text("INFO", "stats"), "total_connections_received:")
		return strings.Fields(count)[0]
	}
	c.do([]string{"DEL other"}, ":0")
	for before := dials(); dials() == before; {
		c.do([]string{"SET k 1"}, "+OK")
	}
	c.do([]string{"WAIT 0 0"}, ":0")
}

// A balancer sends new connections to another server, which has a replica but not the write.
func TestWaitConfirmsNothingOnAnotherServer(t *testing.T) {
	t.Parallel()
	first := testserver.StartRedis(t, testserver.RedisOptions{})
	second, _ := testserver.StartReplicated(t)
	for _, renew := range []bool{false, true} {
		balancer, err := proxy.New(first.Addr())
		require.NoError(t, err)
		defer balancer.Close()
		d := &Dialer{ErrorReplies: true}
		defer d.Close()
		if renew {
			d.Options.MaxAge = 100 * time.Millisecond
		}
		c := dial(t, d, balancer.Addr())
		c.do([]string{"GET other", "SET k 1"}, "$-1", "+OK")
		balancer.SetBackend(second.Addr())
		for renew && c.ask("EXISTS k") == ":1" {
			time.Sleep(10 * time.Millisecond)
		}
		require.Contains(t, c.ask("WAIT 1 0"), "-UNCERTAIN", "renew: %v", renew)
	}
}

// The write takes a dedicated connection to one server, and WAIT would take one to the other.
func TestWaitConfirmsNothingThatALinkWroteElsewhere(t *testing.T) {
	t.Parallel()
	usual, _ := testserver.StartReplicated(t)
	other, d := server(t, testserver.RedisOptions{})
	d.ErrorReplies = true
	balancer, err := proxy.New(usual.Addr())
	require.NoError(t, err)
	defer balancer.Close()
	c := dial(t, d, balancer.Addr())
	c.do([]string{"GET k"}, "$-1")
	balancer.SetBackend(other.Addr())
	c.do([]string{"WATCH k", "MULTI", "SET k 1", "EXEC"}, "+OK", "+OK", "+QUEUED", "*1 +OK")
	dial(t, d, balancer.Addr()).do([]string{"WATCH z"}, "+OK") // it keeps that connection
	balancer.SetBackend(usual.Addr())
	require.Contains(t, c.ask("WAIT 1 0"), "-UNCERTAIN")
}
