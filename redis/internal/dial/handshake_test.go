package dial

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/pool"
	"github.com/fdengine/fullduplex/redis/internal/failure"
)

const hello3 = "%1\r\n$5\r\nproto\r\n:3\r\n"

// redis7Reply returns the reply of a Redis 7 server to a handshake command.
func redis7Reply(cmd string) string {
	switch {
	case strings.HasPrefix(cmd, "HELLO"):
		return hello3
	case cmd == "CLIENT ID":
		return ":77\r\n"
	case cmd == "CLIENT INFO":
		return "=40\r\ntxt:id=77 addr=10.0.0.1:555 laddr=x fd=8\r\n"
	case strings.HasPrefix(cmd, "CLIENT KILL"):
		return ":1\r\n"
	case cmd == "PING":
		return "+PONG\r\n"
	}
	return ok
}

// runHandshake runs a handshake against script. It returns the connection, the requests that the server
// received, and the handshake's error.
func runHandshake(t *testing.T, h Handshake, d pool.Dial, script func(cmd string) string) (*pool.Conn, []string, error) {
	t.Helper()
	client, server := memnet.Pipe(memnet.Options{})
	d.Conn = pool.NewConn(client, client, time.Time{})
	log := make(chan []string, 1)
	go func() { log <- serve(server, script) }()
	h.Types = testTypes{}
	err := h.Run(context.Background(), &d)
	require.NoError(t, client.Close())
	_ = server.Close()
	return d.Conn, <-log, err
}

func TestHandshakeSendsOrderedStepsInOneRoundTrip(t *testing.T) {
	for name, tc := range map[string]struct {
		h    Handshake
		d    pool.Dial
		want []string
	}{
		"plain": {Handshake{}, pool.Dial{}, []string{"HELLO 3", "CLIENT ID", "CLIENT INFO", "MULTI", "EXEC", "PING"}},
		"everything": {
			Handshake{Protocol: 3, DB: 5, Name: "me"},
			pool.Dial{Username: "u", Password: "p", Fence: []any{&Session{ID: 4, Addr: "h:2"}, &Session{ID: 5, Addr: "h:1"}}},
			[]string{
				"HELLO 3 AUTH u p SETNAME me", "SELECT 5", "CLIENT ID", "CLIENT INFO", "CLIENT KILL ID 4 ADDR h:2",
				"CLIENT KILL ID 5 ADDR h:1", "MULTI", "EXEC", "PING",
			},
		},
		"password only": {Handshake{}, pool.Dial{Password: "p"}, []string{"HELLO 3 AUTH default p", "CLIENT ID", "CLIENT INFO", "MULTI", "EXEC", "PING"}},
		"version 2": {
			Handshake{Protocol: 2, DB: 1, Name: "me"}, pool.Dial{Password: "p"},
			[]string{"AUTH p", "CLIENT SETNAME me", "SELECT 1", "CLIENT ID", "CLIENT INFO", "MULTI", "EXEC", "PING"},
		},
		"version 2 with a user": {
			Handshake{Protocol: 2}, pool.Dial{Username: "u", Password: "p"},
			[]string{"AUTH u p", "CLIENT ID", "CLIENT INFO", "MULTI", "EXEC", "PING"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			conn, log, err := runHandshake(t, tc.h, tc.d, redis7Reply)
			require.NoError(t, err)
			require.Equal(t, tc.want, log)
			require.Equal(t, &Session{ID: 77, Addr: "10.0.0.1:555", Server: "server x"}, conn.Session)
			require.Empty(t, conn.Unread)
		})
	}
}

func TestHandshakeFallsBackWithoutHello(t *testing.T) {
	for _, refusal := range []string{"-ERR unknown command `HELLO`, with args beginning with: `3`, \r\n", "-NOPROTO unsupported protocol version\r\n", "-ERR syntax error\r\n"} {
		authed := false
		conn, log, err := runHandshake(t, Handshake{DB: 2, Name: "me"}, pool.Dial{Username: "u", Password: "p"}, func(cmd string) string {
			switch {
			case strings.HasPrefix(cmd, "HELLO"):
				return refusal
			case strings.HasPrefix(cmd, "AUTH"):
				authed = true
			case !authed:
				return "-NOAUTH Authentication required.\r\n"
			case cmd == "CLIENT INFO":
				return "-ERR Unknown subcommand or wrong number of arguments for 'INFO'.\r\n"
			}
			return redis7Reply(cmd)
		})
		require.NoError(t, err)
		require.Equal(t, []string{"AUTH u p", "CLIENT SETNAME me", "SELECT 2", "CLIENT ID", "CLIENT INFO", "MULTI", "EXEC", "PING"}, log[len(log)-8:])
		require.Equal(t, &Session{ID: 77, Server: "server"}, conn.Session)
	}
}

func TestRefusedStepFailsDialTemporarilyOrPermanently(t *testing.T) {
	for _, tc := range []struct {
		at, reply string
		permanent bool
		protocol  int
	}{
		{"HELLO", "-WRONGPASS invalid username-password pair or user is disabled.", true, 3},
		{"HELLO", "-NOPERM this user has no permissions to run the 'hello' command", true, 3},
		{"HELLO", "-NOAUTH HELLO must be called with the client already authenticated", true, 3},
		{"HELLO", "-LOADING Redis is loading the dataset in memory", false, 3},
		{"HELLO", "-ERR max number of clients reached", false, 3},
		{"AUTH", "-WRONGPASS invalid username-password pair or user is disabled.", true, 2},
		{"HELLO", "-ERR WRONGPASS invalid username-password pair", true, 3},
		{"AUTH", "-ERR WRONGPASS invalid username-password pair", true, 2},
		{"HELLO", "-ERR (ERR_IAM_EXHAUSTED) quota exceeded", false, 3},
		{"AUTH", "-ERR (ERR_IAM_OTHER) backend error", false, 2},
		{"AUTH", "-ERR invalid password", true, 2},
		{"AUTH", "-ERR AUTH <password> called without any password configured for the default user.", true, 2},
		{"AUTH", "-ERR max number of clients reached", false, 2},
		{"SELECT", "-ERR DB index is out of range", true, 3},
		{"SELECT", "-ERR SELECT is not allowed in cluster mode", true, 3},
		{"SELECT", "-NOAUTH Authentication required.", true, 3},
		{"SELECT", "-BUSY Redis is busy running a script.", false, 3},
		{"CLIENT KILL", "-BUSY Redis is busy running a script.", false, 3},
		{"CLIENT ID", "-NOAUTH Authentication required.", true, 3},
		{"PING", "-LOADING Redis is loading the dataset in memory", false, 3},
		{"PING", "-MASTERDOWN Link with MASTER is down", false, 3},
		{"PING", "-NOAUTH Authentication required.", true, 3},
		{"PING", "-BUSY Redis is busy running a script.", false, 3},
		{"PING", "+OK", false, 3},
		{"PING", ":1", false, 3},
		{"PING", "$-1", false, 3},
		{"CLIENT ID", "@what", false, 3},
	} {
		t.Run(tc.at+" "+tc.reply, func(t *testing.T) {
			d := pool.Dial{Username: "", Password: "secret", Fence: []any{&Session{ID: 9, Addr: "h:1"}}}
			conn, _, err := runHandshake(t, Handshake{Protocol: tc.protocol, DB: 3}, d, func(cmd string) string {
				if strings.HasPrefix(cmd, tc.at) {
					return tc.reply + "\r\n"
				}
				return redis7Reply(cmd)
			})
			require.Error(t, err)
			require.Equal(t, tc.permanent, pool.IsPermanent(err), "%v", err)
			if code, _, _ := strings.Cut(tc.reply, " "); code[0] == '-' {
				var se *serverError
				require.ErrorAs(t, err, &se)
				require.Equal(t, code[1:], se.Code)
			}
			require.Empty(t, conn.Unread)
		})
	}
}

func TestRefusedOptionalStepsAreTolerated(t *testing.T) {
	for _, tc := range []struct{ at, reply string }{
		{"CLIENT SETNAME", "-NOPERM this user has no permissions to run the 'client|setname' command"},
		{"CLIENT ID", "-ERR unknown subcommand 'ID'. Try CLIENT HELP."},
		{"CLIENT ID", "-NOPERM no"},
		{"CLIENT INFO", "-ERR Unknown subcommand or wrong number of arguments for 'INFO'."},
		{"CLIENT KILL", ":0"},
		{"CLIENT KILL", "-ERR No such client"},
		{"CLIENT KILL", "-NOPERM this user has no permissions to run the 'client|kill' command"},
		{"PING", "-NOPERM this user has no permissions to run the 'ping' command"},
	} {
		conn, log, err := runHandshake(t, Handshake{Protocol: 2, Name: "n"}, pool.Dial{Fence: []any{&Session{ID: 9, Addr: "h:1"}}}, func(cmd string) string {
			if strings.HasPrefix(cmd, tc.at) {
				return tc.reply + "\r\n"
			}
			return redis7Reply(cmd)
		})
		require.NoError(t, err, tc.reply)
		require.Equal(t, "PING", log[len(log)-1])
		if tc.at == "CLIENT ID" {
			require.Nil(t, conn.Session, "without an id there is nothing to fence")
		}
	}
}

// A server at its client limit sends an error before any request, and closes the connection.
func TestDialErrorQuotesMaxClientsReply(t *testing.T) {
	client, server := memnet.Pipe(memnet.Options{})
	_, err := server.Write([]byte("-ERR max number of clients reached\r\n"))
	require.NoError(t, err)
	require.NoError(t, server.CloseWrite())
	err = Handshake{Types: testTypes{}}.Run(context.Background(), &pool.Dial{Conn: pool.NewConn(client, client, time.Time{})})
	require.ErrorContains(t, err, failure.MaxClients)
	require.False(t, pool.IsPermanent(err))
	require.NoError(t, errors.Join(client.Close(), server.Close()))
}

func TestPushAfterHandshakeIsLeftUnread(t *testing.T) {
	push := ">2\r\n+a\r\n+b\r\n"
	conn, _, err := runHandshake(t, Handshake{}, pool.Dial{}, func(cmd string) string {
		switch {
		case cmd == "PING":
			return "+PONG\r\n" + push + ">1\r\n+cut"
		case strings.HasPrefix(cmd, "HELLO"):
			return push + hello3 + push // the handshake must not take these pushes for replies
		}
		return redis7Reply(cmd)
	})
	require.NoError(t, err)
	require.Equal(t, push+">1\r\n+cut", string(conn.Unread))
}

// An extra reply after the handshake must fail the dial. Otherwise the engine finds it only after
// sending the first command. The engine then cannot tell whether that command ran, so a NoRetry
// command fails.
func TestExtraReplyAfterHandshakeFailsDial(t *testing.T) {
	for _, surplus := range []string{"+OK\r\n", "-ERR x\r\n", "+st", "$536870912\r\n", "\r\n", ">1\r\n+a\r\n:1\r\n", ">1\r\n+a\r\n:"} {
		conn, _, err := runHandshake(t, Handshake{}, pool.Dial{}, func(cmd string) string {
			if cmd == "PING" {
				return "+PONG\r\n" + surplus
			}
			return redis7Reply(cmd)
		})
		require.Error(t, err, "%q", surplus)
		require.False(t, pool.IsPermanent(err))
		require.Empty(t, conn.Unread)
	}
}

func TestTruncatedOrOversizedHandshakeFails(t *testing.T) {
	for _, at := range []string{"HELLO", "CLIENT ID", "CLIENT INFO", "MULTI", "EXEC", "PING"} {
		_, _, err := runHandshake(t, Handshake{}, pool.Dial{}, func(cmd string) string {
			if strings.HasPrefix(cmd, at) {
				return ""
			}
			return redis7Reply(cmd)
		})
		require.Error(t, err, at)
		require.False(t, pool.IsPermanent(err))
	}
	_, _, err := runHandshake(t, Handshake{}, pool.Dial{}, func(string) string { return "$100000000\r\n" })
	require.ErrorContains(t, err, "limit")
}

func TestEchoedPasswordIsRedactedFromError(t *testing.T) {
	const secret = "hunter2-very-secret"
	for _, protocol := range []int{2, 3} {
		_, _, err := runHandshake(t, Handshake{Protocol: protocol}, pool.Dial{Password: secret}, func(cmd string) string {
			return "-ERR cannot do `" + cmd + "`\r\n"
		})
		require.ErrorContains(t, err, "***")
		require.NotContains(t, err.Error(), secret)
	}
}

// Some proxies reply NOAUTH to everything before AUTH, including a HELLO with credentials.
func TestNoAuthInReplyToHelloFallsBackToAuthFirst(t *testing.T) {
	const noAuth = "-NOAUTH Authentication required.\r\n"
	for _, afterAuth := range []string{hello3, "-ERR unknown command 'HELLO'\r\n", noAuth} {
		authed := false
		_, log, err := runHandshake(t, Handshake{DB: 2, Tracking: afterAuth == hello3}, pool.Dial{Username: "u", Password: "p"}, func(cmd string) string {
			authed = authed || cmd == "AUTH u p"
			switch {
			case !authed:
				return noAuth
			case strings.HasPrefix(cmd, "HELLO"):
				return afterAuth
			}
			return redis7Reply(cmd)
		})
		require.NoError(t, err, afterAuth)
		require.Regexp(t, "AUTH u p,HELLO 3,.*SELECT 2", strings.Join(log, ","))
	}
}

func TestPasswordRedactionKeepsErrorCode(t *testing.T) {
	_, _, err := runHandshake(t, Handshake{}, pool.Dial{Password: "PASS"}, func(string) string { return "-WRONGPASS no\r\n" })
	require.Equal(t, "WRONGPASS", testTypes{}.ReplyOf(err).Code)
	require.True(t, pool.IsPermanent(err))
}
