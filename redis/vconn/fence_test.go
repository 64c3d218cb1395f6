package vconn

import (
	"bytes"
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// A dedicated connection that ends only on our side is killed at once, without a dial.
func TestLostDedicatedConnectionIsFenced(t *testing.T) {
	for command, mark := range map[string]string{"BRPOP lost 0": "cmd=brpop", "SUBSCRIBE lost": "cmd=subscribe", "WATCH lost": "cmd=watch"} {
		t.Run(command, func(t *testing.T) {
			s, d := server(t, testserver.RedisOptions{})
			var dedicated atomic.Pointer[relay.Link]
			r := relay.Start(t, s.Addr(), relay.Options{OnLink: func(l *relay.Link) {
				l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte {
					if bytes.Contains(data, []byte("lost")) {
						dedicated.Store(l)
					}
					return data
				})
			}})
			c := dial(t, d, r.Addr())
			c.send(command)
			if mark != "cmd=brpop" {
				c.reply()
			}
			alive := func() bool { return strings.Contains(s.Text("CLIENT", "LIST"), mark) }
			eventually(t, "the command runs", alive)
			r.Refuse()
			dedicated.Load().Freeze(relay.Requests)
			dedicated.Load().HalfClose(relay.Replies)
			c.requireClosed()
			eventually(t, "the session is killed", func() bool { return !alive() })
		})
	}
}

func TestDepartedClientNeedsNoFence(t *testing.T) {
	s, d := server(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "default", "-client", "+client|id", "+client|info", "+client|kill", "+client|list")
	for i := range 5 {
		c := dial(t, d, s.Addr())
		c.send("BRPOP jobs 0")
		awaitBlocked(t, s, 1)
		if i%2 == 0 {
			require.NoError(t, c.conn.Close())
		} else {
			require.NoError(t, c.conn.(interface{ CloseWrite() error }).CloseWrite())
			c.requireClosed()
		}
		awaitBlocked(t, s, 0)
	}
	require.NotContains(t, s.Text("INFO", "commandstats"), "client|kill")
}
