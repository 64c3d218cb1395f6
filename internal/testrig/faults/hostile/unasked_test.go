package hostile

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// checkUnsolicited makes the server send an unsolicited reply. It checks that no command receives that reply
// and that the connection is not reused.
func checkUnsolicited(t *testing.T, k kit, p *server, provoke func(v *conn)) {
	synctest.Test(t, func(t *testing.T) {
		network := new(memnet.Network)
		l, err := network.Listen("server:1")
		require.NoError(t, err)
		p.dialect = k.dialect
		p.serve(l)
		c, err := k.open(network, false, fdengine.Options{})
		require.NoError(t, err)
		defer func() {
			_ = c.Close()
			<-c.Done()
			p.wait(l)
		}()
		if p.greeted == nil {
			first := k.call("first", false, 0)
			require.NoError(t, c.Do(context.Background(), first.cmd))
			require.NoError(t, first.own())
			synctest.Wait()
			if provoke != nil {
				provoke(p.conn(0))
				synctest.Wait()
			}
			require.Equal(t, uint64(1), c.Engine().Stats().Cuts, "seen before the next command comes")
		}
		for _, token := range []string{"next", "another"} {
			x := k.call(token, false, 0)
			require.NoError(t, c.Do(context.Background(), x.cmd))
			require.NoError(t, x.own())
		}
		require.Equal(t, 2, network.Dials())
		require.Equal(t, 1, network.Open())
		require.Equal(t, 1, p.times(k.call("next", false, 0).tokens[0]))
	})
}

// unsolicitedReplies returns unsolicited replies for the protocol of k, by subtest name.
func unsolicitedReplies(k kit) map[string]string {
	if k.name == "redis" {
		return map[string]string{
			"a reply": "$4\r\nnext\r\n", "an error": "-ERR late\r\n", "two replies": "+OK\r\n+OK\r\n", "half of one": "$9\r\nne", "rubbish": "\r\n",
			"behind a push": ">1\r\n+news\r\n$4\r\nnext\r\n", "an announcement": "$536000000\r\n", "a retiring refusal": "-READONLY no\r\n",
		}
	}
	return map[string]string{
		"a reply": "INSERTED 7\r\n", "a refusal": "DRAINING\r\n", "two replies": "INSERTED 1\r\nINSERTED 2\r\n", "half of one": "INSER",
		"rubbish": "\r\n", "a job": "RESERVED 1 4\r\nnext\r\n", "an announcement": "OK 536000000\r\n",
	}
}

func TestUnsolicitedReplyClosesIdleConnection(t *testing.T) {
	for _, k := range kits() {
		for name, raw := range unsolicitedReplies(k) {
			if name == "half of one" || name == "an announcement" {
				continue // partial replies have their own test below
			}
			t.Run(k.name+" "+name, func(t *testing.T) {
				checkUnsolicited(t, k, new(server), func(v *conn) { v.send(raw) })
			})
			t.Run(k.name+" "+name+" right behind an answer", func(t *testing.T) {
				checkUnsolicited(t, k, &server{turn: 1, evil: func(v *conn, reply string) { v.send(reply + raw) }}, nil)
			})
		}
	}
}

func TestReplyBeforeFirstCommandIsNotDelivered(t *testing.T) {
	for _, k := range kits() {
		for name, raw := range unsolicitedReplies(k) {
			t.Run(k.name+" "+name, func(t *testing.T) {
				p := new(server)
				p.greeted = func(v *conn) <-chan struct{} {
					if v.index == 0 { // send the unsolicited reply in the same write as the last handshake reply
						v.Conn = &appendingConn{Conn: v.Conn, behind: raw}
					}
					return nil
				}
				checkUnsolicited(t, k, p, nil)
			})
		}
	}
}

func TestPartialUnsolicitedReplyIsNotDelivered(t *testing.T) {
	for _, k := range kits() {
		for _, name := range []string{"half of one", "an announcement"} {
			t.Run(k.name+" "+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { checkPartialUnsolicited(t, k, unsolicitedReplies(k)[name]) })
			})
		}
	}
}

// checkPartialUnsolicited sends a command while a partial unsolicited reply is pending. The command must either
// get its own reply on a new connection or fail with the fate MaybeExecuted.
func checkPartialUnsolicited(t *testing.T, k kit, raw string) {
	network := new(memnet.Network)
	l, err := network.Listen("server:1")
	require.NoError(t, err)
	p := &server{dialect: k.dialect}
	p.serve(l)
	c, err := k.open(network, false, fdengine.Options{})
	require.NoError(t, err)
	defer func() {
		_ = c.Close()
		<-c.Done()
		p.wait(l)
	}()
	first := k.call("first", false, 0)
	require.NoError(t, c.Do(context.Background(), first.cmd))
	p.conn(0).send(raw)
	synctest.Wait()
	start := time.Now()
	next := k.call("next", false, 0)
	if err := c.Do(context.Background(), next.cmd); err == nil {
		require.NoError(t, next.own())
	} else {
		maybe(t, err)
	}
	require.LessOrEqual(t, time.Since(start), readTimeout+slop)
	after := k.call("after", false, 0)
	require.NoError(t, c.Do(context.Background(), after.cmd))
	require.NoError(t, after.own())
	require.Equal(t, 2, network.Dials())
}
