package main

import (
	"bytes"
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// BenchmarkSubmit measures how many 100-byte jobs a cluster acknowledges per second. An
// acknowledged job is on disk on a majority of the nodes. All nodes and submitters run on the same
// machine.
func BenchmarkSubmit(b *testing.B) {
	payload := bytes.Repeat([]byte("x"), 100)
	for _, nodes := range []int{1, 3} {
		for _, load := range []struct{ conns, batch int }{{1, 1}, {64, 1}, {8, 128}} {
			b.Run(fmt.Sprintf("nodes=%d/connections=%d/batch=%d", nodes, load.conns, load.batch), func(b *testing.B) {
				c := startNodes(b, nodes, *failover)
				var wg sync.WaitGroup
				b.ResetTimer()
				for k := range load.conns {
					conn, err := connectPrimary(c.addrs)
					require.NoError(b, err)
					defer conn.Close()
					wg.Go(func() {
						s := &submitter{gaps: &gaps{}}
						for i := k * load.batch; i < b.N; i += load.conns * load.batch {
							var ids []string
							for j := range min(load.batch, b.N-i) {
								ids = append(ids, fmt.Sprint(i+j))
							}
							if left, err := s.submit(conn, ids, payload); err != nil || len(left) > 0 {
								b.Errorf("%d not acknowledged: %v", len(left), err)
								return
							}
						}
					})
				}
				wg.Wait()
				b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "jobs/s")
			})
		}
	}
}
