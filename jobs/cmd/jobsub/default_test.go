package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// The options of a plain load are accepted, and take nothing from the count.
func TestDefaultLoadStoresAJobOnceAfterALostReply(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, flag := range []string{"--quiet", "--retries=3", "--no-retry", "--max-outage=1h"} {
		s.Text("FLUSHALL")
		code, _, errs := jobsub(`{"payload":"<cut>"}`, "submit", flag, "--to", "redis://"+losingOneReply(t, s.Addr())+"?list=jobs")
		require.Zero(t, code, errs)
		require.Equal(t, 1, jobCount(s), flag)
	}
}

// No key of jobsub's expires, so even a run that fails must delete them, unless a state needs them.
func TestFailedRunWithoutAStateLeavesNoKey(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	args := []string{"--to", "redis://" + s.Addr() + "?list=jobs", "--max-outage", "2s", file(t, script("ni|n"))}
	end, errs := stepped(t, args, onceStored(t, s, 2, func() { s.Text("ACL", "SETUSER", "default", "-eval") }))

	require.Equal(t, exitFailed, end.Exit, errs)
	require.Equal(t, "[]", s.Text("KEYS", "jobs:producer:*"))
}

func TestAUserWithoutDELLeavesNoKey(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-del")
	for _, args := range [][]string{{file(t, script("ni"))}, resuming(t, script("ni"))} {
		end, errs := submitForSummary(t, append(args, "--to", "redis://app:secret@"+s.Addr())...)
		require.Zero(t, end.Exit, errs)
	}

	keys, err := s.Do("KEYS", "jobs:producer:*") // those of the producer's Check remain, and expire
	require.NoError(t, err)
	for _, key := range keys.([]any) {
		require.Positive(t, s.Int("TTL", key.(string)))
	}
}
