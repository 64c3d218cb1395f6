package vconn

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestIdleTimeoutExemptsTheSameClientsAsRedis(t *testing.T) {
	t.Parallel()
	direct := testserver.StartRedis(t, testserver.RedisOptions{Args: []string{"--timeout", "1"}})
	s, d := server(t, testserver.RedisOptions{})
	d.IdleTimeout = time.Second
	closed := []string{
		"", "PING\r\n", "MULTI\r\nPING\r\n", "WATCH k\r\n", "CLIENT TRACKING on\r\n", "CLIENT REPLY OFF\r\n", "*2\r\n$3\r\nGET",
		"SUBSCRIBE a\r\nUNSUBSCRIBE\r\n", "BLPOP l 0.01\r\n",
	}
	spared := []string{"SUBSCRIBE a\r\n", "HELLO 3\r\nPSUBSCRIBE a\r\n", "BLPOP l 0\r\n", "XREAD BLOCK 0 STREAMS x $\r\n", "WAIT 1 0\r\n", "MONITOR\r\n"}
	open := func(requests []string) (conns []net.Conn) {
		for _, text := range requests {
			for _, c := range []*client{dialDirect(t, direct), dial(t, d, s.Addr())} {
				_, err := io.WriteString(c.conn, text)
				require.NoError(t, err)
				conns = append(conns, c.conn)
			}
		}
		return conns
	}
	older := open(spared)
	for i, conn := range open(closed) {
		require.NoError(t, conn.SetReadDeadline(time.Now().Add(time.Minute)))
		_, err := io.ReadAll(conn)
		require.NoError(t, err, "%q", closed[i/2])
	}
	for i, conn := range older {
		require.NoError(t, conn.SetReadDeadline(time.Now().Add(10*time.Millisecond)))
		_, err := io.ReadAll(conn)
		require.True(t, os.IsTimeout(err) || errors.Is(err, fdengine.ErrMaybeExecuted), "%q: %v", spared[i/2], err)
	}
	eventually(t, "each close is counted", func() bool { return int(d.Usage().ClosedIdle) >= len(closed) })
	require.EqualValues(t, len(closed), d.Usage().ClosedIdle)
}

func TestIdleTimeCountsFromTheLastByteOrReply(t *testing.T) {
	d := &Dialer{IdleTimeout: 3 * time.Second}
	bubble(t, first("", scripted.Action{}), d, func(t *testing.T, s *scripted.Server, c *client) {
		c.do([]string{"GET a"}, "$1 a")
		s.FreezeReplies(true)
		for _, b := range request("GET b") {
			time.Sleep(2 * time.Second)
			_, err := c.conn.Write([]byte{b})
			require.NoError(t, err)
		}
		time.Sleep(20 * time.Second) // waiting for the server does not count as idle time
		s.FreezeReplies(false)
		time.Sleep(2 * time.Second)
		require.Equal(t, "$1 b", c.reply())
		began := time.Now()
		_, err := c.read()
		require.ErrorIs(t, err, io.EOF)
		require.Equal(t, d.IdleTimeout, time.Since(began))
		_, err = c.conn.Write(request("INCR late"))
		require.Error(t, err)
		synctest.Wait()
		require.Zero(t, s.Executions("late"))
	})
}
