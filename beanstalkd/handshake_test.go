package beanstalkd

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/pool"
)

// runHandshake runs the handshake h against canned replies, and returns the connection and the requests
// that h sent.
func runHandshake(t *testing.T, h func(context.Context, *pool.Dial) error, replies string) (*pool.Conn, string, error) {
	t.Helper()
	client, server := memnet.Pipe(memnet.Options{})
	_, err := server.Write([]byte(replies))
	require.NoError(t, err)
	require.NoError(t, server.CloseWrite())
	d := pool.Dial{Conn: pool.NewConn(client, client, time.Time{})}
	err = h(context.Background(), &d)
	require.NoError(t, client.Close())
	asked := make([]byte, 1024)
	n, _ := server.Read(asked)
	_ = server.Close()
	return d.Conn, string(asked[:n]), err
}

func watching1(tubes ...string) func() []string { return func() []string { return tubes } }

func TestHandshakeTakesOneRoundTrip(t *testing.T) {
	for _, tc := range []struct {
		h             func(context.Context, *pool.Dial) error
		asks, replies string
	}{
		{handshake("default", nil), "use default|list-tube-used", "USING default|USING default"},
		{handshake("a", watching1("default")), "use a|watch default|list-tube-used", "USING a|WATCHING 1|USING a"},
		{
			handshake("a", watching1("b", "c")), "use a|watch b|watch c|ignore default|list-tube-used",
			"USING a|WATCHING 2|WATCHING 3|WATCHING 2|USING a",
		},
	} {
		lines := func(s string) string { return strings.ReplaceAll(s, "|", "\r\n") + "\r\n" }
		conn, asked, err := runHandshake(t, tc.h, lines(tc.replies))
		require.NoError(t, err)
		require.Equal(t, lines(tc.asks), asked)
		require.Empty(t, conn.Unread)
		require.Nil(t, conn.Session, "there is nothing to fence by")
	}
}

// Extra data after the handshake's last reply must fail the dial. If it were found only after the
// first command was sent, that command's outcome would be unknown, and a NoRetry command would
// fail.
func TestExtraHandshakeReplyFailsDial(t *testing.T) {
	for _, surplus := range []string{"USING a\r\n", "INSERTED 1\r", "\r\n"} {
		conn, _, err := runHandshake(t, handshake("a", nil), "USING a\r\nUSING a\r\n"+surplus)
		require.ErrorIs(t, err, errUnsolicited)
		require.False(t, pool.IsPermanent(err))
		require.Empty(t, conn.Unread)
	}
}

func TestHandshakeFailuresAreTransientOrPermanent(t *testing.T) {
	for _, tc := range []struct {
		replies   string
		permanent bool
	}{
		{"", false},
		{"USING a\r\n", false},
		{"USING a\r\nUSING", false},
		{"OUT_OF_MEMORY\r\nUSING default\r\n", false},
		{"INTERNAL_ERROR\r\n", false},
		{"USING a\r\nUSING b\r\n", false},
		{"USING a\r\nINSERTED 1\r\n", false},
		{"HTTP/1.1 400 Bad Request\r\n\r\n", false},
		{"OK 999999999\r\n", false},
		{strings.Repeat("A", 2000), false},
		{"BAD_FORMAT\r\nUSING default\r\n", true},
		{"UNKNOWN_COMMAND\r\n", true},
	} {
		conn, _, err := runHandshake(t, handshake("a", nil), tc.replies)
		require.Error(t, err, tc.replies)
		require.Equal(t, tc.permanent, pool.IsPermanent(err), "%v", err)
		require.Empty(t, conn.Unread)
	}
	_, _, err := runHandshake(t, handshake("a b", nil), "")
	require.True(t, pool.IsPermanent(err))
}
