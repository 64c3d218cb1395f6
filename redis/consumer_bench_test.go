package redis

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// BenchmarkIdleConsumers measures the server's CPU use while 200 consumers wait for a job and scan a
// pending list in which nothing expires. An iteration is one second of waiting.
func BenchmarkIdleConsumers(b *testing.B) {
	const consumers, warmUp = 200, 10 * time.Second
	for _, pending := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint("pending=", pending), func(b *testing.B) {
			s := testserver.StartRedis(b, testserver.RedisOptions{})
			newClient := func() *Client {
				c, err := New(Options{Addr: s.Addr()})
				require.NoError(b, err)
				b.Cleanup(func() { _ = c.Close(); <-c.Done() })
				return c
			}
			admin := newClient()
			addPending(b, admin, pending)

			var waiting sync.WaitGroup
			defer waiting.Wait()
			ctx, cancel := context.WithCancel(bg)
			defer cancel()
			for i := range consumers {
				c, err := NewStreamConsumer(newClient(), StreamOptions{Stream: "jobs", Group: "workers", Name: strconv.Itoa(i), TTR: time.Hour})
				require.NoError(b, err)
				waiting.Go(func() {
					_, err := c.Reserve(ctx)
					assert.ErrorIs(b, err, context.Canceled)
					assert.NoError(b, c.Close())
				})
				time.Sleep(time.Second / consumers) // spreads the scans over their period
			}
			time.Sleep(warmUp)

			before := serverCPUSeconds(b, admin)
			for b.Loop() {
				time.Sleep(time.Second)
			}
			b.ReportMetric((serverCPUSeconds(b, admin)-before)/b.Elapsed().Seconds(), "server-cores")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// addPending adds n entries to the stream "jobs", and leaves them pending in the group "workers".
func addPending(b *testing.B, c *Client, n int) {
	cmds := make([]*Cmd, n)
	for i := range cmds {
		cmds[i] = XAdd("jobs", "*", "n", strconv.Itoa(i))
	}
	require.NoError(b, c.DoBatch(bg, cmds, make([]error, n)))
	require.NoError(b, c.XGroupCreate(bg, "jobs", "workers", "0"))
	read, err := c.XReadGroup(bg, XReadGroupArgs{Group: "workers", Consumer: "holder", Streams: []string{"jobs", ">"}})
	require.NoError(b, err)
	require.Equal(b, n, len(read[0].Messages))
}

// serverCPUSeconds returns the CPU time that the server has used since it started.
func serverCPUSeconds(b *testing.B, c *Client) (total float64) {
	info, err := c.InfoMap(bg, "cpu")
	require.NoError(b, err)
	for _, field := range []string{"used_cpu_user", "used_cpu_sys"} {
		seconds, err := strconv.ParseFloat(info["CPU"][field], 64)
		require.NoError(b, err)
		total += seconds
	}
	return total
}
