package vconn

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestTransactionSentInPiecesIsAtomic(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	d.ErrorReplies = true
	d.Options.Engine.MaxOutage = testserver.ShortTimeout
	c := dial(t, d, s.Addr())
	connected := func() bool { return c.ask("GET", "x") == "$-1" } // MaxOutage also limits a dial
	eventually(t, "connected", connected)
	c.do([]string{"MULTI", "INCR x"}, "+OK", "+QUEUED")
	s.Kill9()
	c.do([]string{"INCR y"}, "+QUEUED")
	c.send("EXEC")
	require.Regexp(t, "^-UNAVAILABLE|^-UNCERTAIN", c.reply(), "the latter when it is not known yet that the server is gone")
	s.Restart()
	require.Equal(t, "", s.Text("GET", "x")+s.Text("GET", "y"))

	eventually(t, "reconnected", connected)
	c.do([]string{"PING"}, "+PONG")
	// During an outage, queued commands are not checked with the server. The engine marks the
	// outage as over only just after the first reply, so wait for that.
	eventually(t, "the outage has ended", func() bool {
		for _, stats := range d.Stats() {
			if stats.Engine.Outage > 0 {
				return false
			}
		}
		return true
	})
	c.do([]string{"MULTI", "INCR x", "NONE y"}, "+OK", "+QUEUED")
	require.Contains(t, c.reply(), "-ERR unknown command")
	c.do([]string{"EXEC"}, "-EXECABORT Transaction discarded because of previous errors.")
	c.do([]string{"MULTI", "INCR x"}, "+OK", "+QUEUED")
	c.send("SUBSCRIBE c", "EXEC")
	require.Contains(t, c.reply(), "-ERR SUBSCRIBE cannot be in a transaction")
	require.Contains(t, c.reply(), "-EXECABORT")
	c.do([]string{"MULTI", "INCR x", "DISCARD", "GET x"}, "+OK", "+QUEUED", "+OK", "$-1")
}

// slowClose is a connection whose Close takes a moment, as it may on a busy machine.
type slowClose struct {
	net.Conn
	closing chan struct{} // signals that Close has begun, if the connection has sent a WATCH
	watches atomic.Bool
}

func (c *slowClose) Write(b []byte) (int, error) {
	if strings.Contains(string(b), "WATCH") {
		c.watches.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *slowClose) Close() error {
	if c.watches.Load() {
		signal(c.closing)
	}
	time.Sleep(100 * time.Millisecond)
	return c.Conn.Close()
}

func TestNoTransactionRunsWithoutItsWatch(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	d.ErrorReplies = true
	closing := make(chan struct{}, 1)
	d.Options.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return &slowClose{Conn: conn, closing: closing}, err
	}
	c := dial(t, d, s.Addr())
	c.do([]string{"SET n 1", "WATCH n", "GET n"}, "+OK", "+OK", "$1 1")
	s.Text("SET", "n", "100")
	over := make(chan error)
	go func() { // reads concurrently with the writes, as fdproxy does
		_, err := c.read()
		over <- err
	}()
	for line := range strings.Lines(s.Text("CLIENT", "LIST")) {
		if strings.Contains(line, "cmd=get") {
			s.Text("CLIENT", "KILL", "ID", strings.Fields(strings.TrimPrefix(line, "id="))[0])
		}
	}
	<-closing
	_, _ = c.conn.Write([]byte(string(request("MULTI")) + string(request("SET n 2")) + string(request("EXEC"))))
	require.Error(t, <-over)
	require.Equal(t, "100", s.Text("GET", "n"))
}

func TestDedicatedConnectionIsNotReleasedDuringAWrite(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	var all sync.WaitGroup
	for i := range 8 {
		c, value := dial(t, d, s.Addr()), strings.Repeat("v", i+1)
		c.do([]string{"SET k" + value + " " + value}, "+OK")
		rounds := tally.Count(100, 300)
		all.Go(func() {
			for range rounds {
				for _, words := range []string{"WATCH x", "UNWATCH", "GET k" + value} {
					c.send(words)
				}
			}
		})
		all.Go(func() {
			for range rounds {
				for _, want := range []string{"+OK", "+OK", bulk(value)} {
					if got, err := c.read(); got != want {
						t.Error(got, err, "in place of", want)
						return
					}
				}
			}
		})
	}
	all.Wait()
}

func TestInDoubtCommandIsNeverReportedAsUnavailable(t *testing.T) {
	bubble(t, first("a", scripted.DropAfter()), &Dialer{ErrorReplies: true}, func(t *testing.T, s *scripted.Server, c *client) {
		c.do([]string{"WATCH w"}, "$1 w")
		c.send("INCR a")
		_, err := c.read()
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
	})
}

// The write runs and loses its reply. Its replay is refused for MaxOutage, and then the server goes down.
func TestAReplayedBundleIsNeverReportedAsUnavailable(t *testing.T) {
	const maxOutage = 30 * time.Second
	d := &Dialer{ErrorReplies: true}
	d.Options.Engine.MaxOutage = maxOutage
	script := func(req scripted.Request) scripted.Action {
		switch {
		case req.Token() == "a" && req.Attempt == 1:
			return scripted.DropAfter()
		case req.Token() == "a":
			return scripted.Refuse("NOREPLICAS Not enough good replicas to write.")
		}
		return scripted.Action{}
	}
	bubble(t, script, d, func(t *testing.T, s *scripted.Server, c *client) {
		c.ask("GET earlier")
		c.send("SET a 1", "EVAL_RO script 0")
		time.Sleep(maxOutage + 5*time.Second)
		s.RefuseConns(true)
		s.CloseConns()
		time.Sleep(2 * maxOutage)

		require.NoError(t, c.conn.SetReadDeadline(time.Now().Add(time.Second)))
		require.Regexp(t, "^-(NOREPLICAS|UNCERTAIN)", c.reply())
		require.Equal(t, 1, s.Executions("a"))
	})
}

func TestWatchWorksOnceMultiIsGranted(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "default", "-multi")
	c := dial(t, d, s.Addr())
	c.do([]string{"WATCH a", "UNWATCH"}, "+OK", "+OK")
	s.Text("ACL", "SETUSER", "default", "+multi")
	c.do([]string{"WATCH a", "MULTI", "INCR a", "EXEC"}, "+OK", "+OK", "+QUEUED", "*1 :1")
}

// A server that refuses MULTI runs the commands one by one.
func TestRefusedMultiIsInDoubtIfAnyCommandRan(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	const runs, fails = "INCR n", "INCR list"
	s.Int("RPUSH", "list", "a")
	for i, commands := range [][]string{{runs, fails}, {fails, runs}} {
		s.Text("ACL", "SETUSER", "default", "+multi")
		d := &Dialer{ErrorReplies: true}
		defer d.Close()
		c := dial(t, d, s.Addr())
		c.do([]string{"MULTI", "PING", "EXEC"}, "+OK", "+QUEUED", "*1 +PONG")
		c.do(append([]string{"MULTI"}, commands...), "+OK", "+QUEUED", "+QUEUED")

		s.Text("ACL", "SETUSER", "default", "-multi")
		require.Contains(t, c.ask("EXEC"), "-UNCERTAIN", commands)
		require.Equal(t, i+1, s.Int("GET", "n"))
	}
}
