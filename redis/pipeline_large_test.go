package redis

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/reuse"
	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// The first pipeline stays encoded and has two parts. The last value of the second is too large for
// that form, so the commands before it are converted.
func TestLargeArgumentsMayBeOverwrittenBeforeExec(t *testing.T) {
	t.Parallel()
	s := start(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	buffer := make([]byte, maxEncoded)
	for round, sizes := range [][]int{
		{10, largeEncoded, 10, 300 << 10, maxEncoded - 100, 10, 1 << 20},
		{10, 300 << 10, maxEncoded},
	} {
		p, key := c.Pipeline(), fmt.Sprint("list", round)
		for i, size := range sizes {
			copy(buffer, bytes.Repeat([]byte{'a' + byte(i)}, size))
			if i%2 == 0 {
				p.RPush(key, unsafe.String(&buffer[0], size))
			} else {
				p.RPushBytes(key, buffer[:size])
			}
		}
		reuse.Overwrite(buffer)
		require.NoError(t, p.Exec(bg))
		require.Equal(t, len(sizes), s.Int("LLEN", key))
		for i, size := range sizes {
			requireRepeated(t, s, key, i, 'a'+byte(i), size)
		}
	}
}

func TestLargePipelinesKeepTheByteLimits(t *testing.T) {
	const size, commands = 300 << 10, 4
	o := Options{Engine: fdengine.Options{WindowBytes: 1 << 20, QueueBytes: 1 << 20}}
	bubble(t, scripted.Options{}, o, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		before := r.Stats().Engine
		r.server.FreezeReplies(true)
		var started []*StartedPipeline
		var starting sync.WaitGroup
		starting.Go(func() {
			for range 3 {
				p := r.Pipeline()
				for range commands {
					p.Set("k", strings.Repeat("v", size))
				}
				started = append(started, p.Start(bg))
			}
		})
		synctest.Wait()
		require.Len(t, started, 1, "the second Start must wait for room")
		now := r.Stats().Engine
		require.EqualValues(t, 2<<20/size, now.Accepted-before.Accepted)
		require.EqualValues(t, 1<<20/size, now.Sent-before.Sent)
		r.server.FreezeReplies(false)
		starting.Wait()
		for _, p := range started {
			require.NoError(t, p.Wait())
		}
	})
}

// The engine still reads the request of a canceled pipeline, so no other may borrow its buffer.
func TestCanceledLargePipelineKeepsItsBuffer(t *testing.T) {
	var requests []string
	o := Options{Engine: fdengine.Options{OnReply: func(request []byte) { requests = append(requests, string(request)) }}}
	bubble(t, scripted.Options{}, o, func(t *testing.T, r *rig) {
		require.NoError(t, r.Ping(bg))
		r.server.FreezeReplies(true)
		var want []string
		for round := range 4 {
			p, value := r.Pipeline(), strings.Repeat(fmt.Sprint(round), 300<<10)
			p.Set("k", value)
			want = append(want, string(scripted.AppendRequest(nil, "SET", "k", value)))
			ctx, cancel := context.WithTimeout(bg, time.Millisecond)
			require.ErrorIs(t, p.Exec(ctx), context.DeadlineExceeded)
			cancel()
		}
		r.server.FreezeReplies(false)
		synctest.Wait()
		require.True(t, strings.Join(want, "") == strings.Join(requests[1:], ""))
	})
}

// Neither the small pipelines that follow large ones nor the connection hold a large buffer.
func TestLargePipelinesLeaveNoMemoryBehind(t *testing.T) {
	o := Options{Addr: start(t, testserver.RedisOptions{}).Addr(), Engine: fdengine.Options{OnReply: func([]byte) {}}}
	c := connect(t, o)
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // a second collection empties the pools
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	queue := func(value string) (all []*Pipeline) {
		for range 4 {
			p := c.Pipeline()
			p.Set("key", value)
			all = append(all, p)
		}
		return all
	}
	require.NoError(t, c.Ping(bg))
	before := heap()
	for _, p := range queue(strings.Repeat("v", 4<<20)) {
		require.NoError(t, p.Exec(bg))
	}
	small := queue("v")
	require.Less(t, heap()-before, 2<<20)
	for _, p := range small {
		require.NoError(t, p.Exec(bg))
	}
}

// A large value must not cost the other commands of its pipeline their encoded form.
func TestLargeValueLeavesThePipelineEncoded(t *testing.T) {
	c, err := New(Options{Addr: "127.0.0.1:1"}) // the client never dials
	require.NoError(t, err)
	defer func() { _ = c.Close(); <-c.Done() }()
	for size, encoded := range map[int]bool{100 << 10: true, maxEncoded - 100: true, maxEncoded: false} {
		p := c.Pipeline()
		p.Set("small", "v")
		p.Set("large", strings.Repeat("v", size))
		require.Equal(t, encoded, p.batch.encodes, size)
		p.Discard()
	}
}
