package main

import (
	"context"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/faults/tally"
	"github.com/fdengine/fullduplex/internal/testrig/partcount"
	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// editingRelay returns the address of a relay to s that passes each read of requests through edit.
func editingRelay(t *testing.T, s *testserver.Redis, edit func(requests string) string) string {
	return relay.Start(t, s.Addr(), relay.Options{OnLink: func(l *relay.Link) {
		l.SetFilter(relay.Requests, func(_ context.Context, data []byte) []byte { return []byte(edit(string(data))) })
	}}).Addr()
}

// The relay makes a transaction revoke its own push, in place of its first command.
func TestAResumeSendsTheJobsOfADeniedPush(t *testing.T) {
	t.Parallel()
	const (
		trim   = "*4\r\n$5\r\nLTRIM\r\n$4\r\njobs\r\n$1\r\n0\r\n$2\r\n-1\r\n"
		revoke = "*4\r\n$3\r\nACL\r\n$7\r\nSETUSER\r\n$7\r\ndefault\r\n$6\r\n-rpush\r\n"
	)
	n := tally.Count(5000, 10_000) // a batch has at most 1,000 jobs
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	var seen atomic.Int64
	addr := editingRelay(t, s, func(requests string) string {
		whole := strings.Contains(requests, trim) && strings.Contains(requests[strings.Index(requests, trim):], "EXEC")
		if whole && seen.Add(1) == 3 {
			requests = strings.Replace(requests, trim, revoke, 1)
		}
		return requests
	})
	args := []string{"--to", "redis://" + addr + "?list=jobs", "--idempotent", "--format", "lines", "--verify", "--window", "2000",
		"--resume", filepath.Join(t.TempDir(), "state"), file(t, numberedRows(n))}
	end, errs := submitForSummary(t, args...)
	require.Equal(t, exitFailed, end.Exit, errs)
	require.Zero(t, end.Maybe, errs)
	require.EqualValues(t, n-int(end.Failed), jobCount(s), errs)
	s.Text("ACL", "SETUSER", "default", "+rpush")
	end, errs = submitForSummary(t, args...)
	require.Zero(t, end.Exit, errs)
	require.Equal(t, n, jobCount(s))
}

// The relay makes the script of each follower find no lane.
func TestAVanishedLaneIsNotCalledAnOutage(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	addr := editingRelay(t, s, strings.NewReplacer("last ~= start then return 'early'", "true or start then return 'gone' ").Replace)
	code, _, errs := jobsub("", "submit", "--to", "redis://"+addr+"?stream=jobs", "--idempotent", "--format", "lines", file(t, numberedRows(20_000)))
	require.Equal(t, exitFailed, code, errs)
	require.Contains(t, errs, "gave up: redis: the producer's lane was lost")
	require.NotContains(t, errs, "no usable connection")
}

// Each job for a paused, empty queue of BullMQ returns a notice.
func TestJobsWithResultsGoInFewParts(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Int("HSET", "bull:q:meta", "paused", "1", "version", "bullmq:5.40.0")
	var c partcount.Counter
	link := relay.Start(t, relay.WithLatency(t, s.Addr(), 50*time.Millisecond), relay.Options{OnLink: func(l *relay.Link) { l.SetFilter(relay.Requests, c.Filter) }})
	end, errs := submitForSummary(t, "--to", "redis://"+link.Addr()+"?bullmq=q&task=t", "--window", "50000", file(t, jsonLines(6000)))
	require.Zero(t, end.Exit, errs)
	c.Require(t, 1)
	require.False(t, c.Exceeds(16), "a batch had too many parts")
}
