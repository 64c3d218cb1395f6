package redis

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/memnet"
	"github.com/fdengine/fullduplex/internal/testrig/memsocket"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

// A server may reply to requests that have not arrived in full. The pipeline then ends while it is being
// written, and the next pipelines must not change the bytes that are still to be sent.
func TestEarlyRepliesDoNotFreeRequestsThatAreBeingWritten(t *testing.T) {
	const commands, size = 20, 10 << 10
	for name, arrived := range map[string]int{"in the first command": 100, "in the last command": (commands-1)*size + 2000} {
		t.Run(name, func(t *testing.T) {
			var r *rig
			var socket memsocket.Socket
			o := Options{DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
				c, err := r.net.Dial(ctx, network, addr)
				if err != nil {
					return nil, err
				}
				socket = memsocket.Socket{Conn: c.(*memnet.Conn)}
				return socket, nil
			}}
			silent := scripted.Options{Script: func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
				return scripted.Action{NoReply: strings.HasPrefix(req.Token(), "a")}
			}}
			bubble(t, silent, o, func(t *testing.T, started *rig) {
				r = started
				require.NoError(t, r.Ping(bg))
				send := func(letter string) {
					p := r.Pipeline()
					for i := range commands {
						p.Set(fmt.Sprint(letter, i), strings.Repeat(letter, size))
					}
					require.NoError(t, p.Exec(bg))
				}
				socket.Out().SetBuffer(100)
				socket.Out().StallAt(socket.Out().Taken() + int64(arrived))
				var wg sync.WaitGroup
				wg.Go(func() {
					send("a")
					send("b")
				})
				synctest.Wait()
				r.server.Conn(0).Push([]byte(strings.Repeat("+OK\r\n", commands)))
				time.Sleep(time.Millisecond)
				socket.Out().Thaw()
				wg.Wait()
				sets := 0
				for _, args := range r.server.ConnLog(0) {
					if args[0] == "SET" {
						require.Empty(t, strings.Trim(args[2], args[1][:1]), "the value of %s", args[1])
						sets++
					}
				}
				require.Equal(t, 2*commands, sets)
			})
		})
	}
}

// Fates must be exact when the connection is cut during a zero-copy write: in either of a run's two
// writes, or in a single large request.
func TestCutInAWriteInPlaceGivesExactFates(t *testing.T) {
	for _, shape := range []struct{ commands, size int }{{12, 10 << 10}, {1, 300 << 10}} {
		value := strings.Repeat("v", shape.size)
		each := len(scripted.AppendRequest(nil, "APPEND", "k00", value))
		all := shape.commands * each
		for _, cut := range []int{1, each - 1, each, all - each, all - each + 1, all - 1, all} {
			var r *rig
			var first *memnet.Conn
			o := Options{DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
				c, err := r.net.Dial(ctx, network, addr)
				if err != nil {
					return nil, err
				}
				if first == nil {
					first = c.(*memnet.Conn)
				}
				return memsocket.Socket{Conn: c.(*memnet.Conn)}, nil
			}}
			server := scripted.Options{Script: func(c *scripted.ServerConn, req scripted.Request) scripted.Action {
				return scripted.Action{NoReply: c.Index() == 0 && req.Verb() == "APPEND", Reply: []byte(":1\r\n")}
			}}
			bubble(t, server, o, func(t *testing.T, started *rig) {
				r = started
				require.NoError(t, r.Do(bg, Incr("warm")))
				first.Out().CutAfter(int64(cut), memnet.Cut{})
				p := r.Pipeline()
				var results []*Result[int64]
				for i := range shape.commands {
					results = append(results, p.Append(fmt.Sprintf("k%02d", i), value))
				}
				_ = p.Exec(bg)
				for i, result := range results {
					want := fdengine.Answered
					if (i+1)*each <= cut {
						want = fdengine.MaybeExecuted
					}
					require.Equal(t, want, fdengine.FateOf(result.Err()), "command %d of %v, cut at %d", i, shape, cut)
					require.LessOrEqual(t, r.server.Executions(fmt.Sprintf("k%02d", i)), 1)
				}
			})
		}
	}
}
