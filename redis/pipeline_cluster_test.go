package redis

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/attempt"
)

func TestEncodedPipelinesOnACluster(t *testing.T) {
	t.Parallel()
	nodes, c := startCluster(t)
	require.NoError(t, c.Pipelined(bg, func(p *Pipeline) error { p.Get("loads the slot map"); return nil }))
	keys := keysOf(c)
	require.Len(t, keys, 3)

	t.Run("spans", func(t *testing.T) { requireSameSpans(t, c, keys) })

	t.Run("the error is that of the first queued command that failed", func(t *testing.T) {
		p := c.Pipeline()
		p.Set(keys[0], "text")
		p.Set(keys[1], "text")
		first, later := p.Incr(keys[1]), p.LLen(keys[0])
		require.Same(t, p.Exec(bg), first.Err())
		require.Equal(t, "WRONGTYPE", codeOf(later.Err()))
	})

	t.Run("a command for the router sees all earlier ones", func(t *testing.T) {
		for name, queue := range map[string]func(*Pipeline) *Result[int64]{
			"several slots": func(p *Pipeline) *Result[int64] { return p.Exists(keys...) },
			"all shards":    (*Pipeline).DBSize,
		} {
			require.NoError(t, c.FlushDB(bg))
			p := c.Pipeline()
			var counts []*Result[int64]
			for i := range 9 {
				counts = append(counts, p.Incr(keys[i%3]))
			}
			all := queue(p)
			require.NoError(t, p.Exec(bg))
			require.EqualValues(t, 3, all.Val(), name)
			for i, count := range counts {
				require.EqualValues(t, i/3+1, count.Val(), name)
			}
		}
	})

	t.Run("each master gets its parts in order", func(t *testing.T) {
		require.NoError(t, c.FlushDB(bg))
		p := c.Pipeline()
		counts := make([]*Result[int64], 3*attempt.PartCommands+6)
		for i := range counts {
			counts[i] = p.Incr(keys[i%3])
		}
		require.NoError(t, p.Start(bg).Wait())
		requireCounts(t, counts, func(i int) int { return i/3 + 1 })
	})

	t.Run("a canceled pipeline sends nothing", func(t *testing.T) {
		ctx, cancel := context.WithCancel(bg)
		cancel()
		p := c.Pipeline()
		for _, key := range keys {
			p.Incr(key)
		}
		require.ErrorIs(t, p.Start(ctx).Wait(), fdengine.ErrNotSent)
	})

	t.Run("a read is not replayed after a write to its key", func(t *testing.T) {
		lossy, err := NewCluster(Options{Addrs: nodes.Addrs(), DialFunc: dialLosingReplies})
		require.NoError(t, err)
		defer func() { _ = lossy.Close(); <-lossy.Done() }()
		require.NoError(t, lossy.FlushDB(bg))
		p := lossy.Pipeline()
		var exposed, safe []*Result[string]
		for _, key := range keys {
			exposed, safe = append(exposed, p.Get(key)), append(safe, p.Get("{"+key+"}other"))
		}
		for _, key := range keys {
			p.Append(key, loseReplies)
		}
		require.ErrorIs(t, p.Exec(bg), fdengine.ErrMaybeExecuted)
		for i := range keys {
			require.ErrorIs(t, exposed[i].Err(), fdengine.ErrMaybeExecuted)
			require.Equal(t, Nil, safe[i].Err())
		}
	})

	t.Run("Exec uses a slot map that arrived after the commands were queued", func(t *testing.T) {
		const key = "moves"
		from, before := nodes.Master(slotOfKey(key)), c.MasterOf([]byte(key))
		p := c.Pipeline()
		count := p.Incr(key)
		beginMove(nodes, key)()
		pollUntil(t, func() bool { c.RefreshTopology(); return c.MasterOf([]byte(key)) != before })
		from.Text("CONFIG", "RESETSTAT")
		require.NoError(t, p.Exec(bg))
		require.EqualValues(t, 1, count.Val())
		require.NotContains(t, strings.ToLower(from.Text("INFO", "commandstats")), "cmdstat_incr")
	})

	t.Run("commands for a shard that has left go to the new owner", func(t *testing.T) {
		const key = "leaves"
		slot, added := slotOfKey(key), nodes.Add(nil)
		heir := nodes.Master(slot)
		nodes.MoveSlots(slot, slot, heir, added)
		awaitMasters := func(n int) {
			pollUntil(t, func() bool { c.RefreshTopology(); return len(c.Masters()) == n })
		}
		awaitMasters(4)
		leaving := c.MasterOf([]byte(key))
		// The tracer runs after the commands have been routed, and before they are sent.
		p := c.WithTracer(tracerFunc(func(ctx context.Context, info CallInfo) (context.Context, func(CallResult)) {
			nodes.Remove(added, heir)
			awaitMasters(3)
			<-leaving.Done()
			return idleTracer(ctx, info)
		})).Pipeline()
		first, second := p.Incr(key), p.Incr(key)
		require.NoError(t, p.Exec(bg))
		require.Equal(t, []int64{1, 2}, []int64{first.Val(), second.Val()})
	})

	// This test comes last, because it leaves the slots migrating.
	t.Run("several masters redirect at once", func(t *testing.T) {
		require.NoError(t, c.FlushDB(bg))
		for _, key := range keys {
			beginMove(nodes, key)
		}
		p := c.Pipeline()
		lengths := make([]*Result[int64], 300)
		for i := range lengths {
			lengths[i] = p.RPush(keys[i%3], fmt.Sprint(i))
		}
		require.NoError(t, p.Exec(bg))
		for i, length := range lengths {
			require.EqualValues(t, i/3+1, length.Val())
		}
	})
}

// loseReplies is an argument that makes a lossyConn lose the replies to the write that has it.
const loseReplies = "lose the replies"

type lossyConn struct {
	net.Conn
	losing atomic.Bool
}

func dialLosingReplies(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &lossyConn{Conn: conn}, nil
}

func (c *lossyConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte(loseReplies)) {
		c.losing.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *lossyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.losing.Load() {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}
