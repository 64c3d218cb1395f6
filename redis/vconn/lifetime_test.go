package vconn

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

var departures = map[string]func(*Conn) error{"Close": (*Conn).Close, "CloseWrite": (*Conn).CloseWrite}

// If a worker disconnects during an outage, its BRPOP must not be sent afterwards: the popped job
// would be lost.
func TestDisconnectDuringOutageWithdrawsQueuedCommands(t *testing.T) {
	for _, commands := range [][]string{
		{"BRPOP q 0"}, {"LPOP q"}, {"SET q 1"}, {"MULTI", "LPOP q", "EXEC"}, {"SELECT 1", "LPOP q"}, {"WATCH w", "LPOP q"},
		slices.Repeat([]string{"LPOP q"}, 2*maxGroup),
	} {
		for name, leave := range departures {
			for _, stay := range []time.Duration{0, 3 * time.Second} {
				for _, warm := range []bool{false, true} {
					d := &Dialer{FindCluster: true, ErrorReplies: true}
					bubble(t, first("cut", scripted.DropAfter()), d, func(t *testing.T, s *scripted.Server, c *client) {
						if warm {
							c.do([]string{"INCR a"}, "$1 a")
						}
						s.RefuseConns(true)
						if warm {
							require.Contains(t, c.ask("INCR cut"), "-UNCERTAIN")
						}
						waiting := dial(t, d, "server")
						waiting.send("INCR kept")
						time.Sleep(time.Second)
						c.send(commands...)
						time.Sleep(stay)
						require.NoError(t, leave(c.conn.(*Conn)))
						time.Sleep(100 * time.Millisecond)
						s.RefuseConns(false)
						require.Equal(t, "$4 kept", waiting.reply())
						time.Sleep(time.Minute)
						require.Zero(t, s.Executions("q"), "%s after %v, %s, warm %v", name, stay, commands[0], warm)
					})
				}
			}
		}
	}
}

func TestAHealthyServerRunsEverythingWrittenBeforeClose(t *testing.T) {
	for _, leave := range departures {
		for _, earlierOutage := range []bool{false, true} {
			slow := func(scripted.Request) scripted.Action { return scripted.Delay(50 * time.Millisecond) }
			bubble(t, slow, &Dialer{ErrorReplies: true}, func(t *testing.T, s *scripted.Server, c *client) {
				if earlierOutage {
					s.RefuseConns(true)
					require.Contains(t, c.ask("GET a"), "-UNAVAILABLE")
					s.RefuseConns(false)
					time.Sleep(time.Millisecond)
				}
				c.send(slices.Repeat([]string{"INCR n"}, 500)...)
				require.NoError(t, leave(c.conn.(*Conn)))
				time.Sleep(time.Minute)
				require.Equal(t, 500, s.Executions("n"))
			})
		}
	}
}

// withoutShared runs f with a client that holds a connection, while the shared connection is closed
// and the server refuses new ones, as at maxclients.
func withoutShared(t *testing.T, d *Dialer, f func(t *testing.T, s *scripted.Server, c *client)) {
	script := func(r scripted.Request) scripted.Action {
		switch r.Token() {
		case "cut":
			return scripted.DropAfter()
		case "w":
			return scripted.Reply("+OK\r\n")
		case "stall":
			return scripted.Delay(3 * time.Second)
		}
		return scripted.Delay(time.Millisecond)
	}
	d.ErrorReplies = true
	bubble(t, script, d, func(t *testing.T, s *scripted.Server, c *client) {
		c.do([]string{"WATCH w"}, "+OK")
		s.RefuseConns(true)
		require.Contains(t, dial(t, d, "server").ask("INCR cut"), "-UNCERTAIN")
		f(t, s, c)
	})
}

// The commands on a held connection do not need the shared one.
func TestFailedDialsWithdrawOnlyFromAHeldConnectionThatStalls(t *testing.T) {
	writes := slices.Repeat([]string{"INCR n"}, 500)
	for name, tc := range map[string]struct {
		bystander         bool
		dialTimeout, stay time.Duration
		commands          []string
		want              int
	}{
		"alone":            {commands: writes, stay: 500 * time.Millisecond, want: 500},
		"bystander":        {bystander: true, commands: writes, want: 500},
		"long timeout":     {dialTimeout: time.Minute, stay: 10 * time.Second, commands: writes, want: 500},
		"stall":            {commands: []string{"INCR stall", "BLPOP n 0"}, stay: 500 * time.Millisecond},
		"stall, bystander": {bystander: true, commands: []string{"INCR stall", "BLPOP n 0"}},
		"late pop":         {dialTimeout: time.Minute, stay: 2 * time.Second, commands: []string{"BLPOP n 0"}},
	} {
		for how, leave := range departures {
			d := new(Dialer)
			d.Options.DialTimeout = tc.dialTimeout
			withoutShared(t, d, func(t *testing.T, s *scripted.Server, c *client) {
				if tc.bystander {
					dial(t, d, "server").send("INCR kept")
				}
				c.send(tc.commands...)
				time.Sleep(tc.stay)
				require.NoError(t, leave(c.conn.(*Conn)))
				time.Sleep(time.Minute)
				require.Equal(t, tc.want, s.Executions("n"), "%s, %s", name, how)
			})
		}
	}
}

// If the write waited longer, a pop behind it could take an element that was pushed after the client
// had left.
func TestAHeldWriteStopsWaitingWhenItsClientLeaves(t *testing.T) {
	for how, leave := range departures {
		withoutShared(t, new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
			c.send("INCR n")
			time.Sleep(100 * time.Millisecond)
			require.Zero(t, s.Executions("n"), how)
			require.NoError(t, leave(c.conn.(*Conn)))
			time.Sleep(10 * time.Millisecond)
			require.Equal(t, 1, s.Executions("n"), how)
		})
	}
}

// A long wait for a slow server does not make the next planned reconnect an outage.
func TestARenewalWithdrawsNothing(t *testing.T) {
	for name, leave := range departures {
		d := &Dialer{ErrorReplies: true}
		d.Options.MaxAge = 2 * time.Second
		slow := func(r scripted.Request) (now scripted.Action) {
			if r.Token() == "slow" {
				return scripted.Delay(time.Second)
			}
			return now
		}
		bubble(t, slow, d, func(t *testing.T, s *scripted.Server, c *client) {
			c.do([]string{"INCR a"}, "$1 a")
			busy := dial(t, d, "server")
			busy.send(slices.Repeat([]string{"INCR slow"}, 10)...)
			time.Sleep(3 * time.Second) // the connection has expired, and takes no more commands
			c.send("INCR n")
			require.NoError(t, leave(c.conn.(*Conn)))
			time.Sleep(time.Minute)
			require.Equal(t, 1, s.Executions("n"), name)
		})
	}
}

// Lasting refusals and a hanging dial are outages although no connection fails.
func TestASilentOutageWithdrawsQueuedCommands(t *testing.T) {
	for _, refusing := range []bool{false, true} {
		for _, stay := range []time.Duration{0, silentOutage + 500*time.Millisecond} {
			d := &Dialer{ErrorReplies: true}
			d.Options.DialTimeout = time.Minute
			if !refusing {
				d.Options.MaxAge = time.Second
			}
			var hanging atomic.Bool
			d.Options.OnConnect = hangWhile(&hanging)
			bubble(t, first("", scripted.Action{}), d, func(t *testing.T, s *scripted.Server, c *client) {
				c.do([]string{"INCR a"}, "$1 a")
				hanging.Store(!refusing)
				if refusing {
					s.RefuseAll("BUSY with a script")
				} else {
					time.Sleep(2 * time.Second) // the next command needs a new connection
				}
				c.send("LPOP q")
				time.Sleep(stay)
				require.NoError(t, c.conn.Close())
				time.Sleep(silentOutage + 600*time.Millisecond - stay)
				hanging.Store(false)
				s.RefuseAll("")
				time.Sleep(time.Minute)
				require.Zero(t, s.Executions("q"), "refusing %v, after %v", refusing, stay)
			})
		}
	}
}

// A planned reconnect does not end an outage of refusals.
func TestRefusalsCountAcrossARenewal(t *testing.T) {
	d := &Dialer{ErrorReplies: true}
	var hanging atomic.Bool
	d.Options.MaxAge = 3 * time.Second
	d.Options.DialTimeout = time.Minute
	d.Options.OnConnect = hangWhile(&hanging)
	refuse := func(r scripted.Request) (now scripted.Action) {
		if r.Token() == "q" && hanging.Load() {
			return scripted.Refuse("NOREPLICAS too few")
		}
		return now
	}
	bubble(t, refuse, d, func(t *testing.T, s *scripted.Server, c *client) {
		c.do([]string{"INCR a"}, "$1 a")
		hanging.Store(true)
		c.send("LPOP q")
		require.NoError(t, c.conn.Close())
		time.Sleep(silentOutage + time.Second)
		hanging.Store(false)
		time.Sleep(time.Minute)
		require.Zero(t, s.Executions("q"))
	})
}

// hangWhile returns an OnConnect hook that keeps dials from finishing while hanging is set.
func hangWhile(hanging *atomic.Bool) func(context.Context, *redis.Conn) error {
	return func(context.Context, *redis.Conn) error {
		for hanging.Load() {
			time.Sleep(time.Millisecond)
		}
		return nil
	}
}

func TestAHalfClosedClientGetsItsReplies(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	c := dial(t, d, s.Addr())
	c.do([]string{"WATCH q", "UNWATCH"}, "+OK", "+OK")
	c.send("RPUSH q a", "WATCH q", "MULTI", "INCR n", "EXEC", "BLPOP q 0", "INCR n", "BLPOP q 0", "INCR n")
	require.NoError(t, c.conn.(*Conn).CloseWrite())
	replies, _ := io.ReadAll(c.conn)
	require.Equal(t, ":1\r\n+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n:1\r\n*2\r\n$1\r\nq\r\n$1\r\na\r\n:2\r\n", string(replies))
	awaitBlocked(t, s, 0)
	require.Equal(t, 2, s.Int("GET", "n"), "nothing runs after a command that blocks")
}

func TestABlockedCommandEndsWithItsClientAndAtShutdown(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	for _, end := range []func(*Conn) error{(*Conn).Close, (*Conn).CloseWrite, func(*Conn) error { return d.Shutdown(t.Context()) }} {
		c := dial(t, d, s.Addr())
		c.send("BRPOP q 0")
		awaitBlocked(t, s, 1)
		require.NoError(t, end(c.conn.(*Conn)))
		c.requireClosed()
		awaitBlocked(t, s, 0)
	}
}

func TestLosingADedicatedConnectionClosesTheClient(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{})
	d.ErrorReplies = true
	var all []*client
	for _, command := range []string{"WATCH k", "SUBSCRIBE c", "CLIENT TRACKING on", "BRPOP q 0", "XREAD BLOCK 0 STREAMS s $"} {
		c := dial(t, d, s.Addr())
		c.send(command)
		if len(all) < 3 {
			c.reply()
		}
		all = append(all, c)
	}
	awaitBlocked(t, s, 2)
	s.Kill9()
	for _, c := range all {
		c.requireClosed()
	}
}

// If a setup command fails, the commands after it would run in the wrong database, as the wrong
// user, or without WATCH or MULTI.
func TestNothingRunsAfterSetupCommandFailsInOutage(t *testing.T) {
	for _, setUp := range []string{"SELECT 1", "AUTH ann pw", "HELLO 3", "WATCH w", "MULTI"} {
		d := &Dialer{ErrorReplies: true}
		d.Options.Engine.MaxOutage = time.Second
		bubble(t, first("", scripted.Action{}), d, func(t *testing.T, s *scripted.Server, c *client) {
			s.RefuseConns(true)
			c.send(setUp, "INCR n")
			_, _ = c.read()
			s.RefuseConns(false)
			c.requireClosed()
			require.Zero(t, s.Executions("n"), setUp)
		})
	}
}

// Backpressure on a long pipeline would hide the client's disconnect, and its blocked command could
// then pop a job that is never delivered.
func TestWriteDoesNotWaitBehindABlockedCommand(t *testing.T) {
	bubble(t, first("q", scripted.Stall()), new(Dialer), func(t *testing.T, _ *scripted.Server, c *client) {
		began := time.Now()
		c.send("BRPOP q 0")
		for range 4 {
			c.send("SET k " + strings.Repeat("x", readAhead))
		}
		require.Zero(t, time.Since(began))
	})
}
