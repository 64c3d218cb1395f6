package redis

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// wrappedConn is a connection of a user's DialFunc, which never takes the short path.
type wrappedConn struct{ *net.TCPConn }

func dialWrapped(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return wrappedConn{conn.(*net.TCPConn)}, nil
}

// However the server responds to a command, the short path and the general path must give the same
// results, both for that command and for the next one.
func TestShortPathBehavesLikeTheGeneralOne(t *testing.T) {
	t.Parallel()
	value, push := []byte("$1\r\nv\r\n"), scripted.PushFrame("news")
	bulk := func(size int) scripted.Action {
		return scripted.Reply(fmt.Sprintf("$%d\r\n%s\r\n", size, strings.Repeat("v", size)))
	}
	for name, action := range map[string]scripted.Action{
		"value":       {Reply: value},
		"null":        scripted.Reply("$-1\r\n"),
		"slow":        {Reply: value, Delay: 100 * time.Millisecond},
		"large":       bulk(50_000),
		"too large":   bulk(200_000),
		"push before": {Reply: append(push, value...)},
		"push after":  {Reply: append(value, push...)},
		"surplus":     {Reply: append(value, value...)},
		"garbage":     scripted.Reply("?\r\n"),
		"error":       scripted.Refuse("WRONGTYPE no"),
		"demoted":     scripted.Refuse("READONLY no"),
		"closed":      scripted.DropAfter(),
		"half":        {Reply: value, HalfReply: true},
		"canceled":    scripted.Stall(),
	} {
		observe := func(o Options) (seen []string) {
			ctx, cancel := context.WithCancel(bg)
			defer cancel()
			server, addr, err := scripted.ListenTCP(scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
				if req.Verb() != "GET" {
					return scripted.Reply("+OK\r\n")
				}
				if action.Stall {
					cancel()
				}
				return action
			}})
			require.NoError(t, err)
			defer server.Close()
			o.Addr, o.Engine = addr, fdengine.Options{MaxReply: 100_000, ReadTimeout: time.Minute}
			o.OnPush = func(frame []byte) { seen = append(seen, string(frame)) }
			c := connect(t, o)
			conn, err := c.Lend(bg)
			require.NoError(t, err)
			require.Equal(t, o.DialFunc == nil, conn.short)
			note := func(got string, err error) {
				text := strings.ReplaceAll(fmt.Sprint(err), addr, "server")
				if strings.Contains(text, "too large") { // the size depends on the reads
					text = "too large"
				}
				seen = append(seen, fmt.Sprint(len(got), fdengine.FateOf(err), text))
			}
			note("", conn.Set(ctx, "k", "v"))
			note(conn.Get(ctx, "k"))
			note("", conn.Set(bg, "k", "v"))
			conn.Close()
			return append(seen, fmt.Sprint("idle ", c.Stats().Lent.Idle))
		}
		require.Equal(t, observe(Options{DialFunc: dialWrapped}), observe(Options{}), name)
	}
}

func TestShortPathLeavesNoDeadline(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	for name, rawConn := range map[string]func(*Conn) (*Conn, net.Conn){
		"same loan": func(conn *Conn) (*Conn, net.Conn) {
			raw, _ := conn.NetConn()
			require.NoError(t, conn.Set(bg, "k", "v"))
			return conn, raw
		},
		"next loan": func(conn *Conn) (*Conn, net.Conn) {
			conn.Close()
			next, err := c.Lend(bg)
			require.NoError(t, err)
			raw, _ := next.NetConn()
			return next, raw
		},
	} {
		conn, err := c.Lend(bg)
		require.NoError(t, err)
		require.NoError(t, conn.Set(bg, "k", "v"))
		conn, raw := rawConn(conn)
		_, err = io.WriteString(raw, "BLPOP empty 0.2\r\n") // outlasts the short path's read deadline
		require.NoError(t, err)
		_, err = bufio.NewReader(raw).ReadString('\n')
		require.NoError(t, err, name)
		conn.Close()
	}
}

func TestAllocationsOnALentConnection(t *testing.T) {
	if raceEnabled() {
		t.Skip("the race detector makes sync.Pool drop values")
	}
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	value := strings.Repeat("v", 256)
	// The check of a wrapped connection allocates its syscall.RawConn.
	for wrapped, o := range []Options{{Addr: s.Addr()}, {Addr: s.Addr(), DialFunc: dialWrapped}} {
		conn, err := connect(t, o).Lend(bg)
		require.NoError(t, err)
		defer conn.Close()
		require.LessOrEqual(t, testing.AllocsPerRun(200, func() { err = conn.Set(bg, "k", value) }), float64(wrapped))
		require.NoError(t, err)
		p := conn.Pipeline()
		require.LessOrEqual(t, testing.AllocsPerRun(200, func() {
			for range 100 {
				p.Set("k", value)
			}
			err = p.Exec(bg)
		}), float64(2+wrapped))
		require.NoError(t, err)
	}
}
