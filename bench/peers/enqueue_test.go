package main

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestEveryEnqueuerRunsItsLoads(t *testing.T) {
	addr := serve(t, "replicated")
	for _, l := range slices.Concat(pushing[:1], pushing[3:4], confirmed, pushingAsync, fewCallers, manyQueues, remembering, scriptLoads) {
		eachContender(t, l, addr, succeeds)
	}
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
