package redis

import (
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestASmallJobAfterALargeOneHoldsLittleMemory(t *testing.T) {
	for _, size := range []int{20, 5000, 37_000} {
		t.Run(strconv.Itoa(size), func(t *testing.T) { requireLittleMemoryFor(t, strings.Repeat("x", size)) })
	}
}

func requireLittleMemoryFor(t *testing.T, small string) {
	const producers, large = 400, 300 << 10
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	c := connect(t, Options{Addr: s.Addr()})
	heap := func() int {
		runtime.GC()
		runtime.GC() // empties the pools
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}

	var all []*ListProducer
	for i := range producers {
		p, err := NewListProducer(c, ProducerOptions{Key: strconv.Itoa(i)})
		require.NoError(t, err)
		t.Cleanup(func() { _ = p.Close(); <-p.Done() })
		require.NoError(t, p.Push(bg, strings.Repeat("x", large)))
		all = append(all, p)
	}
	s.Kill9()

	before := heap()
	for _, p := range all {
		require.NoError(t, p.PushAsync(bg, small, func(error) {}))
	}
	require.Less(t, heap()-before, producers*len(small)*2+64<<20)
	require.Equal(t, producers, c.Stats().Producers.QueueJobs)
}
