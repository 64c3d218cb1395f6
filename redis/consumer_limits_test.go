package redis

import (
	"fmt"
	"log/slog"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/fdengine"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/pool"
)

// withOversizedEntry starts a server that closes the connection instead of sending its entry 1-0.
func withOversizedEntry(t *testing.T) (*testserver.Redis, *Client, *lockedBuffer) {
	t.Parallel()
	s, log := start(t, testserver.RedisOptions{}), new(lockedBuffer)
	s.Text("CONFIG", "SET", "client-output-buffer-limit", "normal 256kb 0 0")
	s.Text("XADD", "jobs", "1-0", "n", strings.Repeat("x", 1<<20))
	logger := pool.NewLogger(slog.New(slog.NewTextHandler(log, nil)))
	return s, connect(t, Options{Addr: s.Addr(), Engine: fdengine.Options{Logger: logger}}), log
}

func TestConsumerPassesAnOversizedEntry(t *testing.T) {
	s, client, log := withOversizedEntry(t)
	addJobs(t, client, 0, 15)
	c := consume(t, client, "me", batchOf(10))
	for i := range 15 {
		job := reserveJob(t, c)
		require.Equal(t, fmt.Sprint(i), job.Fields["n"])
		require.NoError(t, job.Delete(bg))
	}
	pollUntil(t, func() bool { return strings.Contains(log.text(), "id=1-0") })
	require.Equal(t, "me", pendingEntry(t, client, "1-0").Consumer)
	s.Text("CONFIG", "SET", "client-output-buffer-limit", "normal 0 0 0")
	require.Len(t, reserveJob(t, c).Fields["n"], 1<<20)
}

// XINFO STREAM, with which the consumer checks for a trim, returns the stream's first entry.
func TestConsumerTrimCheckPassesAnOversizedEntry(t *testing.T) {
	s, client, _ := withOversizedEntry(t)
	s.Text("XGROUP", "CREATE", "jobs", "workers", "$")
	for _, id := range []string{"2-0", "3-0", "4-0"} {
		s.Text("XADD", "jobs", id, "n", "1")
	}
	c := consume(t, client, "me", batchOf(10))
	require.Equal(t, "2-0", reserveJob(t, c).ID)
	awaitAge(t, client, "3-0", pendingEntry(t, client, "3-0").Idle+200*time.Millisecond)
	s.Text("XACK", "jobs", "workers", "3-0")
	require.Equal(t, "4-0", reserveJob(t, c).ID)
}

func TestConsumerSaturatesDeliveries(t *testing.T) {
	s, client := withJobs(t, 2)
	other := consume(t, client, "other", batchOf(1))
	highest, wrapped := reserveJob(t, other).ID, reserveJob(t, other).ID
	s.Text("XCLAIM", "jobs", "workers", "other", "0", highest, wrapped, "IDLE", "7200000", "RETRYCOUNT", "9223372036854775807")
	s.Text("XCLAIM", "jobs", "workers", "other", "0", wrapped, "IDLE", "7200000") // adds 1
	if s.Has("XNACK") {
		s.Text("XNACK", "jobs", "workers", "FATAL", "IDS", "1", highest)
	}
	c := consume(t, client, "me", batchOf(1))
	for range 4 {
		job := reserveJob(t, c)
		require.Equal(t, math.MaxInt, job.Deliveries)
		require.NoError(t, job.Touch(bg))
		require.NoError(t, job.Release(bg))
	}
	require.EqualValues(t, 4, c.Stats().Redelivered)
}

func TestConsumerWithLongestTTR(t *testing.T) {
	_, client := withJobs(t, 2)
	longest := func(o *StreamOptions) { o.Batch, o.TTR = 1, math.MaxInt64 }
	a, b := consume(t, client, "a", longest), consume(t, client, "b", longest)
	held := reserveJob(t, a)
	require.NotEqual(t, held.ID, reserveJob(t, b).ID)
	require.NoError(t, held.Touch(bg))
	require.NoError(t, held.Release(bg))
	require.Equal(t, held.ID, reserveJob(t, b).ID)
}
