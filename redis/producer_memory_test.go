package redis

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestDefaultProducersShareTheirMemory(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	s := start(t, testserver.RedisOptions{})
	link := new(outageLink)
	c := connect(t, Options{Addr: s.Addr(), DialFunc: link.dial})
	job := strings.Repeat("x", mib/4)

	// fill returns how many bytes a new producer accepts during the outage.
	fill := func(key string, queueBytes int) int {
		p, err := NewListProducer(c, ProducerOptions{Key: key, QueueBytes: queueBytes, Timeout: MaxProducerTimeout})
		require.NoError(t, err)
		t.Cleanup(func() { _ = p.Close(); <-p.Done() })
		p.sender.reached.Store(true)
		for misses := 0; misses < 3; { // a pause of the process can cause a miss
			ctx, cancel := context.WithTimeout(bg, 5*time.Millisecond)
			if p.PushAsync(ctx, job, func(error) {}) != nil {
				misses++
			}
			cancel()
		}
		return p.Stats().QueueBytes
	}
	link.down.Store(true)
	link.loseNext.Store(true)

	require.InDelta(t, 16*mib, fill("first", 0), mib)
	for i := range 20 {
		require.Positive(t, fill(strconv.Itoa(i), 0), "the others block no queue")
	}
	require.InDelta(t, 120*mib, c.Stats().Producers.QueueBytes, 12*mib)
	require.InDelta(t, 8*mib, fill("stated", 8*mib), mib)
}
