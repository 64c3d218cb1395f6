package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func TestManualRequeuesDeadJobs(t *testing.T) {
	t.Parallel()
	manual, err := os.ReadFile("../../docs/queues/QUEUE.md")
	require.NoError(t, err)
	command := regexp.MustCompile(`EVAL "([^"]+)" 2 (\S+) (\S+)`).FindStringSubmatch(string(manual))
	server, ran := testserver.StartRedis(t, testserver.RedisOptions{}), make(chan string, 1)
	addDelivered(t, server.Addr(), "cat.jpg", maxDeliveries)
	s := start(t, server.Addr(), func(_ context.Context, payload string) error {
		ran <- payload
		return nil
	})
	s.awaitMetric("consumers_deleted_total", 1)
	require.Equal(t, 1, server.Int("EVAL", command[1], "2", command[2], command[3]))
	s.awaitMetric("consumers_deleted_total", 2)
	require.Equal(t, "cat.jpg", <-ran)
	require.Zero(t, server.Int("XLEN", deadStream))
}

// Each accepted job is stored once and runs, although the server keeps killing all connections.
// Package testserver is internal to this repository, so a copy of this test must start its own server.
func TestKilledConnectionsLoseNoJob(t *testing.T) {
	t.Parallel()
	const callers, jobsEach = 16, 50
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	var mu sync.Mutex
	ran := map[string]bool{}
	s := start(t, server.Addr(), func(_ context.Context, payload string) error {
		mu.Lock()
		defer mu.Unlock()
		ran[payload] = true
		return nil
	})

	var posting sync.WaitGroup
	for caller := range callers {
		posting.Go(func() {
			for n := range jobsEach {
				s.post(fmt.Sprint(caller, "-", n))
				if caller == 0 && n%10 == 0 {
					killed, err := server.Do("CLIENT", "KILL", "TYPE", "normal")
					assert.NoError(t, err)
					assert.Positive(t, killed)
				}
			}
		})
	}
	posting.Wait()
	require.Eventually(t, func() bool { return server.Int("XLEN", stream) == 0 }, 3*time.Minute, 20*time.Millisecond)
	s.signal()
	require.NoError(t, s.wait())
	require.Len(t, ran, callers*jobsEach)
	require.Contains(t, server.Text("INFO", "commandstats"), fmt.Sprintf("cmdstat_xadd:calls=%d,", callers*jobsEach))
}
