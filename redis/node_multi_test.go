package redis

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func incrInTx(p *Pipeline) error { p.Do("INCR", "n"); return nil }

// multiRenamer renames MULTI until it is granted, since a scripted server always accepts it.
type multiRenamer struct {
	net.Conn
	granted *atomic.Bool
}

func (c multiRenamer) Write(b []byte) (int, error) {
	if !c.granted.Load() {
		b = bytes.ReplaceAll(b, []byte("MULTI"), []byte("DENYM"))
	}
	return c.Conn.Write(b)
}

func TestSharedConnectionNoticesGrantOfMulti(t *testing.T) {
	var granted atomic.Bool
	script := func(_ *scripted.ServerConn, req scripted.Request) (a scripted.Action) {
		if req.Verb() == "DENYM" || req.Verb() == "EXEC" {
			a = scripted.Refuse("NOPERM no MULTI")
		}
		return a
	}
	var server *rig
	o := Options{DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := server.net.Dial(ctx, network, addr)
		return multiRenamer{conn, &granted}, err
	}}
	bubble(t, scripted.Options{Transactions: true, Script: script, OnHandshake: script}, o, func(t *testing.T, r *rig) {
		server = r
		for range 2 {
			require.Equal(t, "NOPERM", codeOf(r.TxPipelined(bg, incrInTx)))
			time.Sleep(100 * time.Second)
		}
		granted.Store(true)
		time.Sleep(time.Minute)
		require.NoError(t, r.TxPipelined(bg, incrInTx))
		require.Equal(t, 1, r.server.Executions("n"))
		require.Equal(t, 1, r.server.Conns())
	})
}

func TestLentConnectionNoticesGrantOfMulti(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "default", "-multi")
	c := connect(t, Options{Addr: s.Addr()})
	conn, err := c.Lend(bg)
	require.NoError(t, err)
	defer conn.Close()
	conflict := func(tx *Conn) error {
		s.Text("INCR", "watched")
		return tx.TxPipelined(bg, incrInTx)
	}
	require.Equal(t, "NOPERM", codeOf(conn.TxPipelined(bg, incrInTx)))
	require.Equal(t, "NOPERM", codeOf(c.Watch(bg, conflict, "watched")))
	s.Text("ACL", "SETUSER", "default", "+multi")
	require.NoError(t, conn.TxPipelined(bg, incrInTx))
	err = c.Watch(bg, conflict, "watched")
	require.ErrorIs(t, err, ErrTxAborted)
	require.NotContains(t, err.Error(), "NOPERM")
	require.Equal(t, "1", s.Text("GET", "n"))
}
