package main

import (
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// evictExpiring makes a server under a volatile- policy evict every key that has a TTL.
func evictExpiring(t *testing.T, s *testserver.Redis) {
	s.Text("SET", "cached", "1", "EX", "600")
	s.Text("CONFIG", "SET", "maxmemory", "1")
	require.Eventually(t, func() bool { return s.Int("EXISTS", "cached") == 0 && s.Text("KEYS", "*:producer:*") == "[]" }, testWait, testPoll)
	s.Text("CONFIG", "SET", "maxmemory", "1gb")
}

// A volatile- policy cannot evict the queue, so the key that it takes causes only a warning. Any other
// cause that jobsub can see still fails the run, even if the server evicts keys too.
func TestEvictionThatSparesTheQueueOnlyWarns(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{Args: []string{
		"--maxmemory", "1gb", "--maxmemory-policy", "volatile-lru", "--save", "", "--appendonly", "no",
		"--user", "app", "on", ">secret", "~*", "+@all", "-info",
	}})
	const withoutInfo = "app:secret@"
	evict := func() { evictExpiring(t, s) }
	run := func(command ...string) func() { return func() { s.Text(command...) } }
	restart := func() {
		s.Kill9()
		s.Restart()
		for i := range 100 { // so that the new count of evictions exceeds the old one
			s.Text("SET", strconv.Itoa(i), "1", "EX", "600")
		}
	}
	evictAnyKey := run("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")

	for _, tc := range []struct {
		name, user, input string
		faults            []func()
		resume            bool
		exit              int
	}{
		{name: "eviction", input: "nnn|n", faults: []func(){evict}},
		{name: "eviction, with ids", input: "iii|i", faults: []func(){evict}},
		{name: "eviction at the end", input: "nnn|", faults: []func(){evict}},
		{name: "eviction, without INFO", user: withoutInfo, input: "nnn|n", faults: []func(){evict}},
		{name: "eviction, with a state", input: "nnn|n", faults: []func(){evict}, resume: true, exit: exitFailed},
		{name: "deletion", input: "nnn|n", faults: []func(){func() { deleteProducerKeys(s) }}, exit: exitFailed},
		{name: "FLUSHDB", input: "nnn|n", faults: []func(){run("FLUSHDB"), evict}, exit: exitFailed},
		{name: "FLUSHALL", input: "nnn|n", faults: []func(){run("FLUSHALL"), evict}, exit: exitFailed},
		{name: "SWAPDB", input: "nnn|n", faults: []func(){run("SWAPDB", "0", "1"), evict}, exit: exitFailed},
		{name: "restart, without INFO", user: withoutInfo, input: "nnn|", faults: []func(){restart}, exit: exitFailed},
		{name: "restart", input: "nnn|n", faults: []func(){restart, evict}, exit: exitFailed},
		{name: "other policy", input: "nnn|n", faults: []func(){evict, evictAnyKey}, exit: exitFailed},
	} {
		s.Kill9() // for a server without data and statistics
		s.Restart()
		args := []string{"--to", "redis://" + tc.user + s.Addr(), file(t, script(tc.input))}
		if tc.resume {
			args = append(args, "--resume", filepath.Join(t.TempDir(), "state"))
		}

		got, errs := stepped(t, args, onceStored(t, s, 3, func() {
			for _, fault := range tc.faults {
				fault()
			}
		}))

		require.Equal(t, tc.exit, got.Exit, "%s: %s", tc.name, errs)
		if tc.exit == exitDone {
			require.Contains(t, errs, "vanished", tc.name)
			require.Equal(t, len(tc.input)-1, jobCount(s), tc.name)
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
