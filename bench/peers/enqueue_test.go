package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/enqueue"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestEveryEnqueuerRunsItsLoads(t *testing.T) {
	addr := serve(t, "replicated")
	for _, l := range slices.Concat(pushing[:1], pushing[3:4], confirmed, nearby, pushingAsync, fewCallers, manyCallers[:1], manyQueues, remembering, scriptLoads) {
		eachContender(t, l, addr, succeeds)
	}
}

func TestTheGrowingLoadsRun(t *testing.T) {
	addr := serve(t, "redis")
	for _, l := range growing {
		l.batch = 3000
		eachContender(t, l, addr, succeeds)
	}
}

func TestTheQueuesOfAClusterAreCounted(t *testing.T) {
	eachContender(t, clusterQueues[0], serve(t, "cluster"), succeeds)
}

// BenchmarkClusterBytes counts the bytes that a cluster receives for a job of 200 B, in 10,000 asynq queues
// whose lanes exist.
func BenchmarkClusterBytes(b *testing.B) {
	nodes := testserver.StartCluster(b)
	c, stop, err := destination{addr: strings.Join(nodes.Addrs(), ",")}.client()
	require.NoError(b, err)
	defer stop()
	p, err := enqueue.NewAsynq(c, enqueue.AsynqOptions{})
	require.NoError(b, err)

	queues := queueNames(load{queues: 10_000})
	addToEach := func() {
		for _, queue := range queues {
			_, err := p.Enqueue(b.Context(), enqueue.Job{Task: "deliver", Queue: queue, Payload: make([]byte, 200)})
			require.NoError(b, err)
		}
	}
	received := func() (sum int) {
		const read = "return redis.call('INFO', 'stats'):match('total_net_input_bytes:(%d+)') + 0"
		for _, n := range nodes.Nodes {
			if strings.Contains(n.Text("INFO", "replication"), "role:master") {
				sum += n.Int("EVAL", read, "0")
			}
		}
		return sum
	}

	addToEach()
	before := received()
	for b.Loop() {
		addToEach()
	}
	b.ReportMetric(float64(received()-before)/float64(b.N*len(queues)), "B/job")
}

func TestCallersSpreadOverMoreQueuesThanCallers(t *testing.T) {
	l := manyQueues[0]
	used := map[int]bool{}
	for range l.queues {
		used[l.queue(0)] = true
	}
	require.Greater(t, len(used), l.callers)
	require.Equal(t, 7, confirmed[1].queue(7))
}

func TestBacklogChecksItsJobs(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, who := range []string{plainPush, rueidisPush} {
		r, err := measureBacklog(who, server.Addr(), 10)
		require.NoError(t, err)
		require.Positive(t, r[rate])

		server.Text("RPUSH", jobsKey, "stray")
		_, err = measureBacklog(who, server.Addr(), 10)
		require.ErrorContains(t, err, "has 31 of 30 jobs")
	}
}

func TestLostAndDuplicatedJobsAreDetected(t *testing.T) {
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	require.ErrorContains(t, destination{addr: server.Addr()}.countAndDelete(1), "has 0 of 1 jobs")

	for _, who := range []string{plainPush, goRedisAuto, goRedisDuplex} {
		server.Text("DEL", jobsKey)
		h := enqueueDuring(t, who, destination{addr: server.Addr()}, func() *testserver.Redis {
			require.Eventually(t, func() bool { return server.Int("LLEN", jobsKey) > 1 }, time.Minute, time.Millisecond)
			server.Text("LSET", jobsKey, "0", server.Text("LINDEX", jobsKey, "1"))
			return server
		})
		require.Equal(t, faultCounts{Acked: h.Acked, Duplicated: 1, Lost: 1}, h, who)
	}
}

func TestServerTimeGrowsWithTheServersWork(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	before, err := serverTime(s.Addr())
	require.NoError(t, err)
	s.Text("EVAL", "for i = 1, 100000 do redis.call('INCR', 'n') end return 'OK'", "0")
	after, err := serverTime(s.Addr())
	require.NoError(t, err)
	require.Positive(t, before)
	require.Greater(t, after, before)
}
