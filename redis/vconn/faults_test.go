package vconn

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// bubble connects d to a scripted server and runs f, in a synctest bubble. By default the server
// answers each command with its first argument.
func bubble(t *testing.T, script func(req scripted.Request) scripted.Action, d *Dialer, f func(t *testing.T, s *scripted.Server, c *client)) {
	synctest.Test(t, func(t *testing.T) {
		s := scripted.New(scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action { return script(req) }})
		var network memnet.Network
		l, err := network.Listen("server")
		require.NoError(t, err)
		s.Serve(l)
		d.Options.DialFunc = network.Dial
		c := dial(t, d, "server")
		defer func() {
			require.NoError(t, c.conn.Close())
			require.NoError(t, d.Close())
			require.NoError(t, s.Close())
		}()
		f(t, s, c)
	})
}

// first returns a server script that applies the action a to the first request whose first argument
// equals token.
func first(token string, a scripted.Action) func(scripted.Request) scripted.Action {
	return func(req scripted.Request) (now scripted.Action) {
		if req.Token() == token {
			now, token = a, ""
		}
		return now
	}
}

// libraryWouldResend reports whether a client library such as go-redis would resend a command after err.
func libraryWouldResend(err error) bool {
	if err != nil && strings.Contains(err.Error(), demotionText) {
		return true
	}
	var timeout interface{ Timeout() bool }
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.As(err, &timeout) || errors.As(err, new(net.Error))
}

func TestIdempotentCommandsAreReplayedTransparently(t *testing.T) {
	bubble(t, first("a", scripted.DropAfter()), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
		c.do([]string{"GET a", "GET b"}, "$1 a", "$1 b")
		require.Equal(t, 2, s.Executions("a"))
	})
}

func TestInDoubtWriteFailsWithNonRetryableError(t *testing.T) {
	bubble(t, first("a", scripted.DropAfter()), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
		c.do([]string{"GET x"}, "$1 x")
		c.send("INCR a", "GET b")
		_, err := c.read()
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
		require.Equal(t, fdengine.MaybeExecuted, fdengine.FateOf(err))
		require.False(t, libraryWouldResend(err), err)
		_, again := c.conn.Write(request("INCR c"))
		require.Equal(t, err, again)
		require.Equal(t, 1, s.Executions("a"))
		require.Zero(t, s.Executions("c"))
	})
}

func TestErrorRepliesReportUncertainAndKeepTheConnection(t *testing.T) {
	bubble(t, first("a", scripted.DropAfter()), &Dialer{ErrorReplies: true}, func(t *testing.T, s *scripted.Server, c *client) {
		c.send("INCR a", "INCR b")
		require.Contains(t, c.reply(), "-UNCERTAIN ")
		require.Contains(t, c.reply(), "-UNCERTAIN ")
		c.do([]string{"INCR c"}, "$1 c")
		require.Equal(t, 1, s.Executions("a"))
	})
}

func TestTransientRefusalIsRetriedWithoutReordering(t *testing.T) {
	for _, refusal := range []string{"LOADING soon", "BUSY for a moment", "READONLY no primary"} {
		bubble(t, first("a", scripted.Refuse(refusal)), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
			c.send("INCR a")
			c.send("INCR b")
			c.do([]string{"GET c"}, "$1 a", "$1 b", "$1 c")
			require.Equal(t, []string{"a", "b", "c"}, s.Order())
		})
	}
	bubble(t, first("b", scripted.Refuse("BUSY for a moment")), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
		c.do([]string{"INCR a", "INCR b", "INCR c"}, "$1 a", "-BUSY for a moment", "$1 c") // the same replies as on a direct connection
		require.Equal(t, []string{"a", "c"}, s.Order())
	})
}

func TestDeadlineIsATimeoutOnlyForIdempotentCommands(t *testing.T) {
	bubble(t, first("slow", scripted.Delay(3*time.Second)), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
		c.send("GET slow")
		require.NoError(t, c.conn.SetReadDeadline(time.Now().Add(time.Second)))
		_, err := c.read()
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.NoError(t, c.conn.SetDeadline(time.Time{}))
		require.Equal(t, "$4 slow", c.reply())
	})
	bubble(t, first("slow", scripted.Delay(3*time.Second)), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
		c.send("INCR slow")
		require.NoError(t, c.conn.SetDeadline(time.Now().Add(time.Second)))
		_, err := c.read()
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
		require.False(t, libraryWouldResend(err), err)
		_, err = c.conn.Write(request("GET b")) // must not overtake the pending INCR
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
	})
}

func TestBlockingCommandIsMaybeExecutedAfterConnectionLoss(t *testing.T) {
	bubble(t, first("q", scripted.DropAfter()), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
		c.send("BLPOP q 0")
		_, err := c.read()
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
		require.False(t, libraryWouldResend(err), err)
	})
	bubble(t, first("q", scripted.DropAfter()), &Dialer{ErrorReplies: true}, func(t *testing.T, s *scripted.Server, c *client) {
		c.send("BLPOP q 0")
		_, err := c.read() // job workers survive a disconnect, but exit at an unknown error reply
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
	})
}

func TestUnsentCommandIsReportedAsNotSent(t *testing.T) {
	d := new(Dialer)
	d.Options.Engine.MaxOutage = time.Second
	bubble(t, first("", scripted.Action{}), d, func(t *testing.T, s *scripted.Server, c *client) {
		s.RefuseConns(true)
		c.send("INCR a")
		_, err := c.read()
		require.ErrorIs(t, err, fdengine.ErrNotSent)
	})
	d = &Dialer{ErrorReplies: true}
	d.Options.Engine.MaxOutage = time.Second
	bubble(t, first("", scripted.Action{}), d, func(t *testing.T, s *scripted.Server, c *client) {
		s.RefuseConns(true)
		c.send("INCR a", "GET b")
		require.Contains(t, c.reply(), "-UNAVAILABLE not sent")
		require.Contains(t, c.reply(), "-UNAVAILABLE not sent")
		s.RefuseConns(false)
		c.do([]string{"INCR a"}, "$1 a")
	})
}

func TestCloseFailsReadAndWrite(t *testing.T) {
	bubble(t, first("a", scripted.Stall()), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
		c.send("GET a")
		go func() {
			synctest.Wait()
			_ = c.conn.Close()
		}()
		_, err := c.read()
		require.ErrorIs(t, err, net.ErrClosed)
		_, err = c.conn.Write(request("GET b"))
		require.ErrorIs(t, err, net.ErrClosed)
		require.True(t, strings.HasPrefix(c.conn.LocalAddr().String(), "virtual"))
		require.NoError(t, context.Cause(t.Context()))
	})
}

// A client library that gets NotSent resends its whole pipeline, including the part that ran.
func TestAPipelineThatPartlyRanIsNotReportedAsNotSent(t *testing.T) {
	d := new(Dialer)
	d.Options.Engine.MaxOutage = time.Second
	bubble(t, first("", scripted.Action{}), d, func(t *testing.T, s *scripted.Server, c *client) {
		c.do([]string{"GET x"}, "$1 x")
		s.RefuseConns(true)
		c.do([]string{"INCR a", "BLPOP q 0"}, "$1 a")
		_, err := c.read()
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
		require.False(t, libraryWouldResend(err), err)
	})
}

// A connection's first pipeline runs on its worker goroutine, whereas Write submits the second
// directly to the shared connection. The test covers both paths.
func TestPipelineWithASetIsNotReplayed(t *testing.T) {
	for _, express := range []bool{false, true} {
		bubble(t, first("k", scripted.DropAfter()), new(Dialer), func(t *testing.T, s *scripted.Server, c *client) {
			if express {
				c.do([]string{"SET x 0"}, "$1 x")
				synctest.Wait()
			}
			c.send("GET k", "SET k 0")
			_, err := c.read()
			require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
			require.False(t, libraryWouldResend(err))
			require.Equal(t, 1, s.Executions("k"))
		})
	}
}

// A client takes the reply to CLIENT REPLY ON as proof that its commands have run.
func TestAFailureWithRepliesOffClosesTheConnection(t *testing.T) {
	bubble(t, first("a", scripted.DropAfter()), &Dialer{ErrorReplies: true}, func(t *testing.T, s *scripted.Server, c *client) {
		c.send("CLIENT REPLY OFF", "INCR a", "CLIENT REPLY ON")
		_, err := c.read()
		require.ErrorIs(t, err, fdengine.ErrMaybeExecuted)
	})
}

// If the server refuses the reconnect after a lost reply, its error would say that the write did not run.
func TestRefusalAfterALostReplyIsUncertain(t *testing.T) {
	for _, refusal := range []string{"ERR max number of clients reached", "LOADING Redis is loading the dataset in memory"} {
		var server *scripted.Server
		script := func(req scripted.Request) scripted.Action {
			if req.Token() != "lost" {
				return scripted.Action{}
			}
			server.RefuseAll(refusal)
			return scripted.DropAfter()
		}

		bubble(t, script, &Dialer{ErrorReplies: true}, func(t *testing.T, s *scripted.Server, c *client) {
			server = s
			c.do([]string{"GET warm"}, "$4 warm")
			c.send("SET lost v")
			require.Regexp(t, "^-UNCERTAIN ", c.reply(), refusal)
			require.Equal(t, 1, s.Executions("lost"))
		})
	}
}
