package enqueue_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/redis"
)

// BenchmarkEnqueueAsync adds jobs of 220 bytes from one goroutine. It also reports the server's CPU
// time, which limits the frameworks that need a script.
func BenchmarkEnqueueAsync(b *testing.B) {
	s := testserver.StartRedis(b, testserver.RedisOptions{})
	c := connect(b, redis.Options{Addr: s.Addr()})
	for _, f := range frameworks {
		b.Run(f.name, func(b *testing.B) {
			job := benchmarkJob(f.name)
			p, err := f.open(c, "mail", redis.ProducerOptions{})
			require.NoError(b, err)
			s.Text("FLUSHALL")
			before := serverSeconds(b, c)
			b.ReportAllocs()
			b.ResetTimer()
			for range b.N {
				if err := p.EnqueueAsync(bg, job, func(string, error) {}); err != nil {
					b.Fatal(err)
				}
			}
			require.NoError(b, second(p.Shutdown(bg)))
			require.EqualValues(b, b.N, p.Stats().Added)
			b.ReportMetric((serverSeconds(b, c)-before)*1e9/float64(b.N), "server-ns/op")
		})
	}
}

// BenchmarkEnqueue adds the same jobs from one goroutine that waits for each.
func BenchmarkEnqueue(b *testing.B) {
	c := connect(b, redis.Options{Addr: testserver.StartRedis(b, testserver.RedisOptions{}).Addr()})
	for _, f := range frameworks {
		b.Run(f.name, func(b *testing.B) {
			job := benchmarkJob(f.name)
			p, err := f.open(c, "mail", redis.ProducerOptions{})
			require.NoError(b, err)

			b.ReportAllocs()
			for b.Loop() {
				if _, err := p.Enqueue(bg, job); err != nil {
					b.Fatal(err)
				}
			}
			require.NoError(b, second(p.Shutdown(bg)))
		})
	}
}

func benchmarkJob(framework string) enqueue.Job {
	payload := json.RawMessage(`{"user": 123456, "email": "u123456@example.com", "note": "` + strings.Repeat("word ", 32) + `"}`)
	if framework == "asynq" || framework == "bullmq" {
		return enqueue.Job{Task: "deliver", Payload: payload}
	}
	return enqueue.Job{Task: "deliver", Args: []any{payload}}
}

// serverSeconds returns the CPU time that the server has used since it started.
func serverSeconds(b *testing.B, c *redis.Client) (total float64) {
	info, err := c.InfoMap(bg, "cpu")
	require.NoError(b, err)
	for _, field := range []string{"used_cpu_user", "used_cpu_sys"} {
		var seconds float64
		require.NoError(b, json.Unmarshal([]byte(info["CPU"][field]), &seconds))
		total += seconds
	}
	return total
}
