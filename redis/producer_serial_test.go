package redis

import (
	"context"
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// BenchmarkSerialWait reports the rate of confirmed producers that write nothing behind a WAIT, divided by
// the usual rate. The two take turns. Run it on Redis, because the usual way stalls on Valkey 9.
func BenchmarkSerialWait(b *testing.B) {
	primary, _ := testserver.StartReplicated(b)
	for _, rtt := range []time.Duration{2 * time.Millisecond, 20 * time.Millisecond} {
		for _, queues := range []int{1, 200} {
			b.Run(fmt.Sprintf("rtt=%v/queues=%d", rtt, queues), func(b *testing.B) {
				addr := relay.WithLatency(b, primary.Addr(), rtt)
				serial, usual := confirmedRate(b, addr, "valkey 9.1.0", queues), confirmedRate(b, addr, "", queues)
				logs := 0.0
				for b.Loop() {
					logs += math.Log(serial() / usual())
				}
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(math.Exp(logs/float64(b.N)), "x-usual")
			})
		}
	}
}

// confirmedRate returns a function that lets 200 callers push for a moment, and returns their rate. The
// client takes the server for the given version.
func confirmedRate(b *testing.B, addr, version string, queues int) func() float64 {
	c, err := New(Options{Addr: addr, OnConnect: func(_ context.Context, c *Conn) error {
		c.conn.ServerVersion = version
		return nil
	}})
	require.NoError(b, err)
	b.Cleanup(func() { _ = c.Close(); <-c.Done() })
	producers, job := make([]*ListProducer, queues), strings.Repeat("x", 200)
	for i := range producers {
		producers[i], err = NewListProducer(c, ProducerOptions{Key: fmt.Sprint("jobs", i), Replicas: 1})
		require.NoError(b, err)
	}
	slice := func() float64 {
		var pushed atomic.Int64
		var callers sync.WaitGroup
		began := time.Now()
		for i := range 200 {
			callers.Go(func() {
				for time.Since(began) < 250*time.Millisecond && assert.NoError(b, producers[i%queues].Push(bg, job)) {
					pushed.Add(1)
				}
			})
		}
		callers.Wait()
		return float64(pushed.Load()) / time.Since(began).Seconds()
	}
	slice() // opens the lanes
	return slice
}
