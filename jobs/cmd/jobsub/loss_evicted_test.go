package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

func startEvicting(t *testing.T, policy string) *testserver.Redis {
	return testserver.StartRedis(t, testserver.RedisOptions{Args: []string{
		"--maxmemory", "1gb", "--maxmemory-policy", policy, "--user", "app", "on", ">secret", "~*", "+@all", "-info",
	}})
}

// evictExpiring makes a server under a volatile- policy evict every key that has a TTL.
func evictExpiring(t *testing.T, s *testserver.Redis) {
	s.Text("SET", "cached", "1", "EX", "600")
	s.Text("CONFIG", "SET", "maxmemory", "1")
	require.Eventually(t, func() bool {
		keyspace := s.Text("INFO", "keyspace")
		return !strings.Contains(keyspace, "expires=") || strings.Contains(keyspace, "expires=0")
	}, testWait, testPoll)
	s.Text("CONFIG", "SET", "maxmemory", "1gb")
}

func TestAServerThatCanEvictTheQueueIsRefused(t *testing.T) {
	t.Parallel()
	s := startEvicting(t, "noeviction")
	for _, tc := range []struct {
		policy, limit string
		ttl, refused  bool
	}{
		{"allkeys-lfu", "1gb", false, true},
		{"allkeys-lru", "0", false, false},
		{"volatile-lru", "1gb", true, true},
		{"volatile-lru", "1gb", false, false},
		{"noeviction", "1gb", true, false},
	} {
		s.Text("CONFIG", "SET", "maxmemory-policy", tc.policy)
		s.Text("CONFIG", "SET", "maxmemory", tc.limit)
		for _, mode := range []string{"--idempotent=true", "--idempotent=false"} {
			s.Text("FLUSHALL")
			s.Text("RPUSH", "jobs", "old")
			if tc.ttl {
				s.Text("EXPIRE", "jobs", "3600")
			}
			args := []string{"submit", mode, "--to", "redis://" + s.Addr() + "?list=jobs"}

			code, _, errs := jobsub(oneJob, args...)
			require.Equal(t, tc.refused, code == exitFailed, "%v %s: %s", tc, mode, errs)
			if tc.refused {
				require.Contains(t, errs, "--allow-eviction")
				require.Equal(t, 1, jobCount(s))
				code, _, errs = jobsub(oneJob, append(args, "--allow-eviction")...)
				require.Zero(t, code, errs)
			}
			require.Equal(t, 2, jobCount(s))
		}
	}
}

// Under a volatile- policy, the run fails if and only if the server has taken its jobs.
func TestVolatilePolicyFailsOnlyALoadThatLosesJobs(t *testing.T) {
	t.Parallel()
	s := startEvicting(t, "volatile-lru")
	evict := func() { evictExpiring(t, s) }
	do := func(command ...string) func() { return func() { s.Text(command...) } }
	expire, take := do("EXPIRE", "jobs", "3600"), do("LPOP", "jobs")

	for _, tc := range []struct {
		name, user, input string
		faults            []func()
		exit              int
	}{
		{name: "eviction of other keys", input: "nni|n", faults: []func(){evict}},
		{name: "eviction beside a worker", input: "nnn|n", faults: []func(){take, evict}},
		{name: "a TTL without an eviction", input: "nnn|n", faults: []func(){take, expire}},
		{name: "eviction of the queue", input: "nni|n", faults: []func(){expire, evict}, exit: exitFailed},
		{name: "eviction of the queue at the end", input: "nnn|", faults: []func(){expire, evict}, exit: exitFailed},
		{name: "a TTL again, beside a worker", input: "nnn|", faults: []func(){take, expire, evict, do("RPUSH", "jobs", "other"), expire}, exit: exitFailed},
		{name: "flush, without INFO", user: "app:secret@", input: "nnn|n", faults: []func(){do("FLUSHALL")}, exit: exitFailed},
	} {
		for _, resume := range [][]string{nil, {"--resume", filepath.Join(t.TempDir(), "state")}} {
			s.Text("FLUSHALL")
			args := append(resume, "--to", "redis://"+tc.user+s.Addr()+"?list=jobs", file(t, script(tc.input)))

			got, errs := stepped(t, args, onceStored(t, s, 3, func() {
				for _, fault := range tc.faults {
					fault()
				}
			}))
			require.Equal(t, tc.exit, got.Exit, "%s: %s", tc.name, errs)

			if resume != nil {
				s.Text("PERSIST", "jobs")
				got, errs = stepped(t, args)
				require.Equal(t, tc.exit, got.Exit, "%s, repeated: %s", tc.name, errs)
			}
		}
	}
}

// An INFO that gets no answer does not show that the user may not run it.
func TestFlushFailsTheRunAfterAnUnansweredInfo(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	addr := interpose.Start(t, s.Addr(), func(r interpose.Request) string {
		if len(r.Words) == 1 && r.Words[0] == "INFO" {
			return ""
		}
		return r.Run()
	})

	got, errs := stepped(t, []string{"--to", "redis://" + addr, file(t, script("nnn|n"))}, onceStored(t, s, 3, func() { s.Text("FLUSHALL") }))
	require.Equal(t, exitFailed, got.Exit, errs)
	require.Contains(t, errs, "vanished")
}

func TestJobsWithIDsNoticeAPolicyThatChangesInMidRun(t *testing.T) {
	t.Parallel()
	s := startEvicting(t, "noeviction")
	end, _ := stepped(t, []string{"--to", "redis://" + s.Addr() + "?list=jobs", file(t, script("n|i"))}, func() {
		awaitJobs(t, 1, s)
		s.Text("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
	})
	require.Contains(t, end.Error, "--allow-eviction")
	require.Equal(t, 1, jobCount(s))
}
