package node

import (
	"bytes"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// filteredConn lets a test change or drop the replies on a connection.
type filteredConn struct {
	net.Conn
	request []byte // the most recent write
	filter  func(request, reply []byte) error
}

func (c *filteredConn) Write(b []byte) (int, error) {
	c.request = bytes.Clone(b)
	return c.Conn.Write(b)
}

func (c *filteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if dropped := c.filter(c.request, b[:n]); dropped != nil {
		return 0, dropped
	}
	return n, err
}

func (c *cluster) filterReplies(filter func(l link, request, reply []byte) error) {
	c.tap(func(l link, conn net.Conn) net.Conn {
		return &filteredConn{Conn: conn, filter: func(request, reply []byte) error { return filter(l, request, reply) }}
	})
}

// A removal is final, even if the node never received the reply to its join request.
func TestARemovedNodeStaysOutAfterALostJoinReply(t *testing.T) {
	for _, witness := range []string{"its own log", "the leader's log"} {
		t.Run(witness, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startThree(t)
				a := c.leader()
				c.filterReplies(func(l link, request, reply []byte) error {
					if bytes.Contains(request, []byte("\r\nADD\r\n")) && bytes.HasPrefix(reply, []byte("+OK")) {
						return io.ErrUnexpectedEOF
					}
					if l.to == "d" && witness != "its own log" && bytes.Contains(request, []byte("\r\nLOG\r\n")) {
						return io.ErrUnexpectedEOF
					}
					return nil
				})
				d := Options{Addr: "d", Peers: []string{"a", "d"}}
				c.open(d)
				c.until(func() bool { return len(a.servers()) == 4 })
				c.idle(time.Second)
				id := c.node("d").id()
				if witness == "its own log" {
					c.kill("d")
				}
				require.NoError(t, a.remove(t.Context(), id))
				if witness == "its own log" {
					c.submit("later")
					require.True(t, a.save())
					require.NoError(t, a.store.DeleteRange(0, a.store.SnapshotIndex()))
					c.open(d)
				}
				c.idle(2 * time.Second)
				require.Len(t, a.servers(), 3)
				require.ErrorIs(t, <-c.node("d").Failed(), errRemoved)
			})
		})
	}
}

// A join request can outlive its sender. It must not remove a later node at the same address.
func TestStaleJoinDoesNotReplaceItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startThree(t)
		a := c.leader()
		var restarted atomic.Bool
		resume := make(chan struct{})
		c.wipe("c")
		c.filterReplies(func(l link, request, _ []byte) error {
			if l.to == "c" && !restarted.Load() && bytes.Contains(request, []byte("\r\nWHO\r\n")) {
				<-resume
			}
			return nil
		})
		c.start("c")
		c.idle(time.Second)
		c.wipe("c")
		restarted.Store(true)
		c.start("c")
		c.until(c.node("c").Joined)
		members := a.servers()

		close(resume)
		c.idle(2 * time.Second)
		require.Equal(t, members, a.servers())
		require.Empty(t, c.node("c").Failed())
	})
}
