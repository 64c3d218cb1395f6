package vconn

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// readWithin sets a read deadline d from now, reads until a read fails, and returns the error.
func (c *client) readWithin(d time.Duration) error {
	require.NoError(c.t, c.conn.SetReadDeadline(time.Now().Add(d)))
	for {
		if _, err := c.read(); err != nil {
			return err
		}
	}
}

func requireUnsent(t *testing.T, err error) {
	t.Helper()
	require.ErrorIs(t, err, fdengine.ErrNotSent)
	require.NotErrorIs(t, err, fdengine.ErrMaybeExecuted)
	require.NotErrorIs(t, err, context.Canceled)
}

func TestDeadlineWithdrawsAnUnsentCommand(t *testing.T) {
	pipelines := map[string][]string{
		"one": {"RPUSH q a"}, "pipeline": {"GET q", "RPUSH q a", "RPUSH q b"}, "transaction": {"MULTI", "RPUSH q a", "EXEC"},
		"blocking": {"BLPOP q 0"}, "large": {"RPUSH q " + strings.Repeat("x", maxShared)}, "set-up": {"HELLO 3", "GET q"},
	}
	for name, commands := range pipelines {
		// After an earlier write command, the next one bypasses the worker goroutine.
		for _, before := range []string{"", "GET a", "INCR a"} {
			for _, replies := range []bool{false, true} {
				t.Run(name+"/"+before, func(t *testing.T) {
					d := &Dialer{ErrorReplies: replies, FindCluster: replies}
					bubble(t, first("", scripted.Action{}), d, func(t *testing.T, s *scripted.Server, c *client) {
						if before != "" {
							c.ask(before)
						}
						s.RefuseConns(true)
						s.CloseConns()
						synctest.Wait()
						other := dial(t, d, "server")
						other.send("INCR kept")
						c.send(commands...)
						began := time.Now()
						err := c.readWithin(3 * time.Second)
						requireUnsent(t, err)
						require.Equal(t, name == "set-up", libraryWouldResend(err), "a library retries what it would after any deadline")
						require.Equal(t, 3*time.Second, time.Since(began))
						s.RefuseConns(false)
						require.Equal(t, "$4 kept", other.reply())
						time.Sleep(time.Minute)
						require.Zero(t, s.Executions("q"))
						_, err = c.conn.Write(request("INCR late"))
						require.ErrorIs(t, err, fdengine.ErrNotSent)
						require.False(t, isTimeout(c.readWithin(time.Second)), "the connection has ended")
					})
				})
			}
		}
	}
}

func TestADeadlineWithdrawsARefusedCommand(t *testing.T) {
	refuse := func(r scripted.Request) (a scripted.Action) {
		if r.Token() == "q" {
			a = scripted.Refuse("BUSY running a script")
		}
		return a
	}
	bubble(t, refuse, new(Dialer), func(t *testing.T, _ *scripted.Server, c *client) {
		c.send("RPUSH q a")
		requireUnsent(t, c.readWithin(3*time.Second))
	})
}

func TestADeadlineKeepsACommandThatCanStillBeAnswered(t *testing.T) {
	bubble(t, first("slow", scripted.Delay(3*time.Second)), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
		c.send("INCR slow")
		require.ErrorIs(t, c.readWithin(time.Second), fdengine.ErrMaybeExecuted)
		require.NoError(t, c.conn.SetDeadline(time.Time{}))
		require.Equal(t, "$4 slow", c.reply())

		s.RefuseConns(true)
		s.CloseConns()
		synctest.Wait()
		c.send("GET a")
		require.Equal(t, os.ErrDeadlineExceeded, c.readWithin(time.Second))
		s.RefuseConns(false)
		require.NoError(t, c.conn.SetDeadline(time.Time{}))
		require.Equal(t, "$1 a", c.reply())
	})
}

// A library writes a long pipeline in pieces, and resends all of it after a timeout.
func TestDeadlineDoesNotReportPartlyRunPipelineAsNotSent(t *testing.T) {
	for _, before := range []string{"GET x", "INCR x"} {
		bubble(t, first("", scripted.Action{}), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
			c.ask(before)
			synctest.Wait()
			c.send("INCR a")
			synctest.Wait()
			s.RefuseConns(true)
			s.CloseConns()
			synctest.Wait()
			c.send("INCR b")
			err := c.readWithin(time.Second)
			require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
			require.False(t, libraryWouldResend(err), err)
		})
	}
}

func TestADeadlineWithdrawsAPipelineForADeadCluster(t *testing.T) {
	t.Parallel()
	s, d := server(t, testserver.RedisOptions{Cluster: true})
	d.FindCluster = true
	c := dial(t, d, s.Addr())
	c.do([]string{"INCR a", "INCR b"}, ":1", ":1")
	kill(t, s, d)
	c.send("INCR a", "INCR b")
	eventually(t, "both are queued", func() bool { return d.backends()[0].client.Stats().Engine.QueueCommands == 2 })
	requireUnsent(t, c.readWithin(0))
}

func TestTheTimeoutOfALoginNamesItsCause(t *testing.T) {
	for _, findCluster := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			d := &Dialer{FindCluster: findCluster}
			defer d.Close()
			d.Options.DialFunc = func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no route") }
			c := dial(t, d, "server")
			c.send("HELLO 3 AUTH ann pw")
			err := c.readWithin(time.Second)
			requireUnsent(t, err)
			require.ErrorContains(t, err, "no route")
		})
	}
}

func TestMaxOutageDoesNotReportPartlyRunPipelineAsNotSent(t *testing.T) {
	for _, before := range []string{"GET x", "INCR x"} {
		for _, rest := range []string{"INCR b", "GET b", "BLPOP b 0"} {
			for _, read := range []bool{false, true} {
				d := new(Dialer)
				d.Options.Engine.MaxOutage = time.Second
				bubble(t, first("", scripted.Action{}), d, func(t *testing.T, s *scripted.Server, c *client) {
					c.ask(before)
					synctest.Wait()
					c.send("INCR a")
					if read { // once this reply is read, the later commands count as a new pipeline
						c.reply()
					}
					synctest.Wait()
					s.RefuseConns(true)
					s.CloseConns()
					synctest.Wait()
					c.send(rest)
					err := c.readWithin(time.Minute)
					if read {
						requireUnsent(t, err)
						return
					}
					require.NotErrorIs(t, err, fdengine.ErrNotSent)
					require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
					require.False(t, libraryWouldResend(err), err)
				})
			}
		}
	}
}
