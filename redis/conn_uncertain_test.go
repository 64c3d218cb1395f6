package redis

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// fdproxy closes a connection after it has answered a WAIT with UNCERTAIN. A write that is sent before that
// close arrives would be in doubt, so the connection must not be lent again.
func TestNoWriteFollowsAnUncertainWait(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	doAndWait := func(c *Client) error {
		_, err := c.DoAndWait(bg, Incr("n"), WaitOptions{Replicas: 1, Timeout: time.Millisecond})
		return err
	}
	borrowed := func(use func(*Conn) error) func(*Client) error {
		return func(c *Client) error {
			conn, err := c.Lend(bg)
			if err != nil {
				return err
			}
			defer conn.Close()
			return use(conn)
		}
	}

	for name, writeAndWait := range map[string]func(*Client) error{
		"DoAndWait": doAndWait,
		"Conn.Do": borrowed(func(conn *Conn) error {
			if err := conn.Do(bg, Incr("n")); err != nil {
				return err
			}
			return conn.Do(bg, NewCmd("WAIT", 1, 1))
		}),
	} {
		t.Run(name, func(t *testing.T) {
			onFakeClock(t, s, closingAfterWait(), func(t *testing.T, o Options) {
				c := openOnFakeClock(t, o)
				require.ErrorContains(t, writeAndWait(c), "UNCERTAIN")
				require.ErrorIs(t, doAndWait(c), ErrUnconfirmed)
			})
			require.Equal(t, 2, s.Int("GET", "n"))
		})
	}
}

// The borrower that got the reply may go on with its Conn. Its next write must not be left in doubt either.
func TestAConnSendsNothingAfterAnUncertainWait(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	onFakeClock(t, s, closingAfterWait(), func(t *testing.T, o Options) {
		conn, err := openOnFakeClock(t, o).Lend(bg)
		require.NoError(t, err)
		defer conn.Close()
		require.NoError(t, conn.Do(bg, Incr("n")))
		require.ErrorContains(t, conn.Do(bg, NewCmd("WAIT", 1, 1)), "UNCERTAIN")

		err = conn.Do(bg, Incr("n"))
		require.Equal(t, fdengine.NotSent, fdengine.FateOf(err), err)
		require.ErrorIs(t, err, ErrSessionLost)
	})
}

// closingAfterWait stands for an fdproxy that answers each WAIT with UNCERTAIN, and whose close has not arrived yet.
func closingAfterWait() func(interpose.Request) string {
	var closing sync.Map // by connection
	return func(r interpose.Request) string {
		if _, closed := closing.Load(r.Conn); closed {
			return ""
		}
		if r.Words[0] != "WAIT" {
			return r.Run()
		}
		closing.Store(r.Conn, nil)
		return "-UNCERTAIN the server has changed\r\n"
	}
}
