package main

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// Package testserver is internal to this repository, so a copy of these tests must start its own server.

func TestServiceOnRedis(t *testing.T) {
	t.Parallel()
	testService(t, testserver.StartRedis(t, testserver.RedisOptions{}).Addr())
}

// Each accepted job is stored once and runs, although the server keeps killing all connections.
func TestKilledConnectionsLoseNoJob(t *testing.T) {
	t.Parallel()
	const callers, jobsEach = 16, 50
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	var mu sync.Mutex
	ran := map[string]bool{}
	s := start(t, server.Addr(), func(_ context.Context, _ string, body []byte) error {
		mu.Lock()
		defer mu.Unlock()
		ran[string(body)] = true
		return nil
	})

	var posting sync.WaitGroup
	for caller := range callers {
		posting.Go(func() {
			for n := range jobsEach {
				assert.Equal(t, http.StatusAccepted, s.post(fmt.Sprint("/jobs/t", caller), fmt.Sprint(caller, "-", n)))
				if caller == 0 && n%10 == 0 {
					killed, err := server.Do("CLIENT", "KILL", "TYPE", "normal")
					assert.NoError(t, err)
					assert.Positive(t, killed)
				}
			}
		})
	}
	posting.Wait()

	for caller := range callers {
		stream := fmt.Sprint("hooks:{t", caller, "}")
		require.Eventually(t, func() bool { return server.Int("XLEN", stream) == 0 }, 3*time.Minute, 20*time.Millisecond)
	}
	s.signal()
	require.NoError(t, s.wait())
	require.Len(t, ran, callers*jobsEach)
	require.Contains(t, server.Text("INFO", "commandstats"), fmt.Sprintf("cmdstat_xadd:calls=%d,", callers*jobsEach))
}
