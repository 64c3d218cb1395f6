package differential

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// corruptingConn is a connection that corrupts its traffic once: it replaces the first occurrence
// of the text in the old field with that in the new field. Both must have the same length, and the
// occurrence must not span two reads or writes.
type corruptingConn struct {
	net.Conn
	old, new     string
	corruptReads bool // corrupt received bytes instead of sent bytes
	done         *atomic.Bool
}

func (w *corruptingConn) change(b []byte) {
	if i := bytes.Index(b, []byte(w.old)); i >= 0 && w.done.CompareAndSwap(false, true) {
		copy(b[i:], w.new)
	}
}

func (w *corruptingConn) Read(b []byte) (int, error) {
	n, err := w.Conn.Read(b)
	if w.corruptReads {
		w.change(b[:n])
	}
	return n, err
}

func (w *corruptingConn) Write(b []byte) (int, error) {
	if !w.corruptReads {
		b = bytes.Clone(b)
		w.change(b)
	}
	return w.Conn.Write(b)
}

// fixedProgram returns the commands for a test with a single caller, which sends cmds through the
// API that m selects.
func fixedProgram(m sendMode, cmds ...[]any) []*program {
	pc := segment{mode: m}
	for _, args := range cmds {
		pc.ops = append(pc.ops, op{args: args})
	}
	return []*program{{size: len(cmds), segments: []segment{pc}}}
}

// TestComparisonDetectsCorruptedTraffic checks that the comparison detects a changed reply, reordered replies and
// changed data.
func TestComparisonDetectsCorruptedTraffic(t *testing.T) {
	cmds := [][]any{{"SET", "k", "needle"}, {"INCR", "n"}, {"GET", "k"}, {"INCR", "n"}, {"INCR", "k"}, {"GET", "none"}}
	for _, tc := range []struct {
		name     string
		old, new string
		inward   bool
		wrong    []int // indexes of the commands whose outcomes differ
		data     bool  // the servers end up with different data
	}{
		{name: "nothing changed"},
		{name: "a byte of a reply", old: "needle", new: "noodle", inward: true, wrong: []int{2}},
		{name: "a number", old: ":2\r\n", new: ":3\r\n", inward: true, wrong: []int{3}},
		{name: "the text of an error", old: "-ERR value", new: "-ERR VALUE", inward: true, wrong: []int{4}},
		{name: "two replies that change places", old: "+OK\r\n:1\r\n", new: ":1\r\n+OK\r\n", inward: true, wrong: []int{0, 1}},
		{name: "a byte of a request", old: "needle", new: "noodle", wrong: []int{2}, data: true},
		{name: "a command", old: "INCR\r\n$1\r\nn", new: "DECR\r\n$1\r\nn", wrong: []int{1, 3}, data: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			first := testserver.StartRedis(t, testserver.RedisOptions{})
			second := testserver.StartRedis(t, testserver.RedisOptions{})
			var done atomic.Bool
			c := dial(t, redis.Options{Addr: first.Addr(), DialFunc: func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
				return &corruptingConn{conn, tc.old, tc.new, tc.inward, &done}, err
			}})
			require.NoError(t, c.Ping(t.Context()))
			done.Store(tc.old == "") // rearm the corruption, in case the handshake has used it up
			p := fixedProgram(batch, cmds...)
			got, want := runOurs(t, c, p), runTheirs(t, second.Addr(), 3, p)
			require.True(t, done.Load(), "the change found no place")
			var wrong []int
			for i := range cmds {
				if got[0][i] != want[0][i] {
					wrong = append(wrong, i)
				}
			}
			require.Equal(t, tc.wrong, wrong)
			require.Len(t, differences(p, got, want), len(tc.wrong))
			if tc.data {
				require.NotEqual(t, keyByKey(t, first), keyByKey(t, second))
				require.NotEqual(t, first.Text("DEBUG", "DIGEST"), second.Text("DEBUG", "DIGEST"))
			} else {
				requireSameData(t, first, second)
			}
		})
	}
}
