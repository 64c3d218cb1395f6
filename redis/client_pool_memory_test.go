package redis

import (
	"context"
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
)

// A pool that has seen many large items must not give large buffers to small ones. bytebufferpool
// would, after 42,000 uses.
func TestSmallItemsGetSmallBuffersAfterManyLargeOnes(t *testing.T) {
	const calibration = 43_000
	t.Run("request", func(t *testing.T) {
		for _, sizes := range [][2]int{{60 << 10, 3 << 10}, {1 << 20, 70 << 10}} {
			reserve := func(n int) *typedCall {
				c := opAny.begin(keepFrame)
				enc := c.reserveRequest(n)
				if cap(enc) < n {
					enc = make([]byte, 0, n)
				}
				c.cmd.args.Enc = enc[:n]
				return c
			}
			for range calibration {
				reserve(sizes[0]).release()
			}
			for range 10 {
				require.Less(t, cap(reserve(sizes[1]).cmd.args.Enc), 2*sizes[1])
			}
		}
	})
	t.Run("reply", func(t *testing.T) {
		frame := make([]byte, 32<<10)
		for range calibration {
			part := (*encodedPart)(nil).nextPart(nil)
			part.keep(frame)
			part.release()
		}
		part := (*encodedPart)(nil).nextPart(nil)
		for range 10 {
			require.Less(t, cap(part.keep(frame[:3<<10])), 6<<10)
		}
	})
}

// Queued pipelines hold about their own size, whatever buffers earlier ones have left in the pool.
func TestQueuedPipelinesHoldAboutTheirSize(t *testing.T) {
	const size = 70 << 10
	pipelines := sized(40, 100)
	var o Options
	o.Addr, o.Engine = "server", fdengine.Options{MaxOutage: time.Hour}
	o.DialFunc = dialNever
	c := connect(t, o)
	value := make([]byte, size)
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // the second collection empties every sync.Pool
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before := heap()
	ctx, cancel := context.WithCancel(bg)
	var started []*StartedPipeline
	for range pipelines {
		p := c.Pipeline()
		for range 20 {
			p.SetBytes("k", value)
		}
		p.Discard()
		p.SetBytes("k", value)
		started = append(started, p.Start(ctx))
	}
	held := heap() - before
	cancel()
	for _, s := range started {
		require.ErrorIs(t, s.Wait(), context.Canceled)
	}
	require.Less(t, held, 2*pipelines*size)
}

func dialNever(ctx context.Context, _, _ string) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestPartsOfMixedSizesReuseTheirBuffers(t *testing.T) {
	if raceEnabled() {
		t.Skip("the race detector makes sync.Pool drop items")
	}
	require.Zero(t, testing.AllocsPerRun(100, func() {
		for _, size := range []int{400 << 10, 100 << 10} {
			part := (*encodedPart)(nil).nextPart(nil)
			part.reserveLarge(size)
			part.Bytes = part.Bytes[:size]
			part.trim()
			part.release()
		}
	}))
}
