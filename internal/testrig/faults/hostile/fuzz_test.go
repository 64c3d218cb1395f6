package hostile

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/carry"
	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
)

// FuzzStream answers four commands, or the handshake, with arbitrary bytes in chunks of any size.
// The server then stays silent or closes the connection. Every command must complete once and in
// time, no panic may be recovered, and a command reported as not sent must not have run. The next
// connection must work.
func FuzzStream(f *testing.F) {
	for _, raw := range append([]string{
		"$4\r\ngood\r\n$6\r\nvictim\r\n$6\r\nbehind\r\n$5\r\nagain\r\n", "$4\r\ngood\r\n-LOADING x\r\n-READONLY y\r\n-MOVED 1 a:1\r\n", ">2\r\n+a\r\n+b\r\n$4\r\ngo",
		"%1\r\n+server\r\n+redis\r\n:1\r\n$2\r\nid\r\n+OK\r\n*0\r\n+PONG\r\n>1\r\n+a\r\n", "|1\r\n+a\r\n+b\r\n$4\r\ngood\r\n+surplus\r\n+surplus\r\n+surplus\r\n+surplus\r\n",
		"INSERTED 1\r\nDRAINING\r\nOUT_OF_MEMORY\r\nINTERNAL_ERROR\r\n", "BURIED 1\r\nRESERVED 1 1\r\nx\r\n", "USING default\r\nUSING default\r\nINSERTED 5\r\n", "BAD_FORMAT\r\n",
	}, unframeable...) {
		if len(raw) < 4096 {
			f.Add([]byte(raw), uint8(3), uint8(0))
			f.Add([]byte(raw), uint8(200), uint8(7))
		}
	}
	f.Fuzz(func(t *testing.T, raw []byte, piece, how uint8) {
		k := kits()[how&1]
		early, closes := how&2 != 0, how&4 != 0
		synctest.Test(t, func(t *testing.T) { stream(t, k, raw, int(piece)+1, early, closes) })
	})
}

func stream(t *testing.T, k kit, raw []byte, piece int, early, closes bool) {
	submitted := make(chan struct{})
	network := &memnet.Network{OnDial: func(int, *memnet.Conn, *memnet.Conn) error { <-submitted; return nil }}
	l, err := network.Listen("server:1")
	require.NoError(t, err)
	evil := func(v *conn) {
		for rest := raw; len(rest) > 0; rest = rest[min(piece, len(rest)):] {
			if !v.send(string(rest[:min(piece, len(rest))])) {
				return
			}
		}
		if closes {
			_ = v.raw.Close()
		}
	}
	p := &server{dialect: k.dialect, turn: 1, evil: func(v *conn, _ string) { evil(v) }}
	if early {
		p.welcome = evil
	}
	p.serve(l)
	c, err := k.open(network, false, fdengine.Options{BackoffMax: 20 * time.Millisecond})
	require.NoError(t, err)
	var calls []*call
	for _, token := range []string{"good", "victim", "behind", "again"} {
		x := k.call(token, token == "again", 0)
		calls = append(calls, x)
		require.NoError(t, c.Submit(context.Background(), x.cmd, x))
	}
	close(submitted)
	for _, x := range calls {
		<-x.done
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	// This call may fail: the fuzzed bytes can end in a partial reply that corrupts the next one.
	_ = c.Do(ctx, k.call("late", false, 0).cmd)
	time.Sleep(time.Second) // past any backoff
	next := k.call("next", true, 0)
	nextErr := c.Do(ctx, next.cmd)
	_, _ = c.Shutdown(ctx)
	<-c.Done()
	p.wait(l)
	require.NoError(t, nextErr)
	require.NoError(t, next.own())
	require.Equal(t, 1, p.times(next.tokens[0]))
	for _, x := range calls {
		require.Equal(t, 1, x.times, x.name)
		require.LessOrEqual(t, x.took, time.Minute, x.name)
		if fdengine.FateOf(x.err) == carry.NotSent {
			require.Zero(t, p.times(x.tokens[0]), "%s: %v", x.name, x.err)
		}
	}
	s := c.Engine().Stats()
	require.Equal(t, s.Accepted, s.Settled)
	require.Zero(t, s.Panics)
	require.Zero(t, network.Open())
}
