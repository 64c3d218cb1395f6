package main

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// onceStored returns a step that runs fault when s has n jobs.
func onceStored(t *testing.T, s *testserver.Redis, n int, fault func()) func() {
	return func() {
		awaitJobs(t, n, s)
		fault()
	}
}

func deleteProducerKeys(s *testserver.Redis) {
	s.Int("EVAL", "return redis.call('DEL', unpack(redis.call('KEYS', '*:producer:*')))", "0")
}

// A key that vanishes during a run fails it, whether or not a later batch needs that key.
func TestVanishedKeyFailsTheRun(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, kind := range []string{"list", "stream"} {
		for _, input := range []string{"nnn|n", "iii|i", "nnn|i", "iii|n", "nnn|", "iii|"} {
			t.Run(kind+" "+input, func(t *testing.T) {
				server.Text("FLUSHALL")
				args := []string{"--to", "redis://" + server.Addr() + "?" + kind + "=jobs", file(t, script(input))}
				s, errs := stepped(t, args, onceStored(t, server, 3, func() { server.Text("FLUSHALL") }))

				require.Equal(t, exitFailed, s.Exit, errs)
				require.Nil(t, s.Lost)
				require.Contains(t, s.Targets[0].Warning, "vanished")
				require.Contains(t, errs, "submit only the missing jobs")
				require.NotContains(t, errs, "command")
				require.Equal(t, "[]", server.Text("KEYS", "jobs:producer:*"))
			})
		}
	}
}

func TestVanishedKeyFailsARunForAFramework(t *testing.T) {
	eachFramework(t, func(t *testing.T, r *frameworkRig) {
		for _, input := range []string{"nnn|n", "iii|i", "nnn|"} {
			r.server.Text("FLUSHALL")
			s, errs := stepped(t, []string{"--to", r.to, file(t, script(input))}, func() {
				require.Eventually(t, func() bool { return r.server.Int(r.length()...) == 3 }, testWait, testPoll)
				r.server.Text("FLUSHALL")
			})
			require.Equal(t, exitFailed, s.Exit, errs)
			require.Contains(t, s.Targets[0].Warning, "vanished")
		}
	})
}

func TestVanishedKeyOfOneTargetFailsAPipedRun(t *testing.T) {
	t.Parallel()
	a, b := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	part := strings.Repeat("n", 50)
	w := &stepWriter{steps: []func(){func() { awaitJobs(t, 50, a, b); b.Text("FLUSHALL") }}}
	args := []string{"submit", "--quiet", "--idempotent", "--skip-corrupt", "--to", "redis://" + a.Addr(), "--to", "redis://" + b.Addr()}

	code := run(args, std{strings.NewReader(script(part + "|" + part)), io.Discard, w})
	require.Equal(t, exitFailed, code, w.text.String())
	require.Contains(t, w.text.String(), b.Addr()+"/0?stream=jobs: a key")
	require.NotContains(t, w.text.String(), a.Addr()+"/0?stream=jobs: a key")
}

func TestLossAfterTheLastBatchFailsTheRun(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, input := range []string{"nnn|nnn|", "iii|iii|"} {
		server.Text("FLUSHALL")
		var failover func()
		s, errs := stepped(t, []string{"--to", "redis://" + server.Addr(), file(t, script(input))},
			onceStored(t, server, 3, func() { failover = snapshot(t, server) }),
			onceStored(t, server, 6, func() { failover() }))
		require.Equal(t, exitFailed, s.Exit, errs)
		require.Contains(t, s.Error, "lines 5-7")
	}
}

// Only a --verify that finds every job outweighs a vanished key. It cannot find a job whose id was known.
func TestVerifyDecidesAfterAVanishedKey(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	flush := func() { server.Text("FLUSHALL") }
	evict := func() { deleteProducerKeys(server) }
	args := func(input string) []string {
		return []string{"--verify", "--to", "redis://" + server.Addr(), file(t, script(input))}
	}
	for _, input := range []string{"nnn|n", "iii|i", "nnn|"} {
		flush()
		s, errs := stepped(t, args(input), onceStored(t, server, 3, evict))
		require.Zero(t, s.Exit, errs)
		require.NotContains(t, errs, "missing jobs")

		flush()
		s, errs = stepped(t, args(input), onceStored(t, server, 3, flush))
		require.Equal(t, exitFailed, s.Exit, errs)
		require.NotContains(t, errs, "same command")
	}

	flush()
	stepped(t, args("iii"))
	s, errs := stepped(t, args("iii|i"), func() {
		// Beside the key of the jobs with ids there is that of the check, whose count is 0.
		const counted = `local n = 0
for _, key in ipairs(redis.call('KEYS', '*:producer:*')) do n = n + string.match(redis.call('GET', key), '%d+') end
return n`
		require.Eventually(t, func() bool { return server.Int("EVAL", counted, "0") == 3 }, testWait, testPoll)
		flush()
	})
	require.EqualValues(t, 3, s.Verify.Before, errs)
	require.Equal(t, exitFailed, s.Exit, errs)
}

// A count that was set back proves a loss, and --verify does not outweigh that, whatever it finds.
func TestVerifyDoesNotVoidAProvenLoss(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	var key, count string
	s, errs := stepped(t, []string{"--verify", "--to", "redis://" + server.Addr(), file(t, script("nnn|nnn|"))},
		onceStored(t, server, 3, func() {
			key = server.Text("EVAL", "return redis.call('KEYS', '*:producer:*')[1]", "0")
			count = server.Text("GET", key)
		}),
		onceStored(t, server, 6, func() { server.Text("SET", key, count) }))

	require.Equal(t, 6, jobCount(server))
	require.Equal(t, exitFailed, s.Exit, errs)
	require.Contains(t, s.Error, "lines 5-7")
}

// An eviction can take the queue and leave the set of ids, which then turns the missing jobs away.
func TestAdviceAfterAVanishedKeyRestoresJobsWithIDs(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	to := []string{"--to", "redis://" + server.Addr()}
	s, errs := stepped(t, append(to, file(t, script("iii|i"))), onceStored(t, server, 3, func() {
		server.Int("DEL", "jobs")
		deleteProducerKeys(server)
	}))
	require.Equal(t, exitFailed, s.Exit, errs)
	require.Contains(t, errs, "--ids never")

	s, errs = stepped(t, append(to, "--ids", "never", file(t, script("iii"))))
	require.Zero(t, s.Exit, errs)
	require.Equal(t, 4, jobCount(server))
}

// What --verify has found stays settled in the state, and what it has missed stays lost.
func TestVerifyDecidesAfterAVanishedKeyWithAState(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, kind := range []string{"list", "stream"} {
		for _, input := range []string{"nnn|n", "iii|i", "nnn|"} {
			t.Run(kind+" "+input, func(t *testing.T) {
				report := filepath.Join(t.TempDir(), "report")
				fresh := func() []string {
					server.Text("FLUSHALL")
					return []string{"--to", "redis://" + server.Addr() + "?" + kind + "=jobs", "--report", report,
						"--resume", filepath.Join(t.TempDir(), "state"), file(t, script(input))}
				}

				args := fresh()
				s, errs := stepped(t, append(args, "--verify"), onceStored(t, server, 3, func() { deleteProducerKeys(server) }))
				require.Zero(t, s.Exit, errs)
				require.Empty(t, lostLines(t, report))

				s, errs = stepped(t, append(args, "--maybe", "resend"))
				require.Zero(t, s.Exit, errs)
				require.Zero(t, s.Accepted, errs)
				require.Equal(t, len(input)-1, jobCount(server))

				args = fresh()
				s, errs = stepped(t, append(args, "--verify"), onceStored(t, server, 3, func() { server.Text("FLUSHALL") }))
				require.Equal(t, exitFailed, s.Exit, errs)
				require.Equal(t, []int64{1, 2, 3}, lostLines(t, report))

				s, errs = stepped(t, append(args, "--maybe", "resend"))
				require.Zero(t, s.Exit, errs)
				require.Equal(t, len(input)-1, jobCount(server))
			})
		}
	}
}

func TestVerifyNamesTheLostLinesOfEarlierRuns(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	report := filepath.Join(t.TempDir(), "report")
	args := []string{"--to", "redis://" + server.Addr(), "--verify", "--report", report,
		"--resume", filepath.Join(t.TempDir(), "state"), file(t, script("nnnn|"))}
	s, errs := stepped(t, append(args, "--limit", "2"))
	require.Zero(t, s.Exit, errs)

	s, errs = stepped(t, args, onceStored(t, server, 4, func() { server.Text("FLUSHALL") }))
	require.Equal(t, exitFailed, s.Exit, errs)
	require.Equal(t, []int64{1, 2, 3, 4}, lostLines(t, report), errs)
}

// --verify finds every job, which outweighs the vanished key of one target, but not the loss on the other.
func TestAVanishedKeyDoesNotVoidAProvenLoss(t *testing.T) {
	t.Parallel()
	a, b := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	part := strings.Repeat("n", 50) + "|"
	args := []string{"--to", "redis://" + a.Addr(), "--to", "redis://" + b.Addr(), "--verify",
		"--resume", filepath.Join(t.TempDir(), "state"), file(t, script(part+part))}
	var key, count string
	s, errs := stepped(t, args,
		func() {
			awaitJobs(t, 50, a, b)
			key = a.Text("EVAL", "return redis.call('KEYS', '*:producer:*')[1]", "0")
			count = a.Text("GET", key)
		},
		func() {
			awaitJobs(t, 100, a, b)
			a.Text("SET", key, count)
			deleteProducerKeys(b)
		})

	require.Equal(t, exitFailed, s.Exit, errs)
	require.Contains(t, s.Error, a.Addr()+"/0?stream=jobs: the server has lost")
}

// After two failovers, an older key can be gone while a newer one is set back. One run reports both.
func TestOneResumeNamesAllLosses(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	anyKey := func() string { return server.Text("EVAL", "return redis.call('KEYS', '*:producer:*')[1]", "0") }
	args := []string{"--to", "redis://" + server.Addr(), "--resume", filepath.Join(t.TempDir(), "state"), file(t, script("nnnnn"))}
	s, errs := stepped(t, append(args, "--limit", "2"))
	require.Zero(t, s.Exit, errs)
	older := anyKey()
	s, errs = stepped(t, append(args, "--limit", "2"))
	require.Zero(t, s.Exit, errs)

	server.Int("DEL", older)
	server.Text("SET", anyKey(), "0 0")
	s, errs = stepped(t, args)
	require.Equal(t, exitFailed, s.Exit, errs)
	require.Contains(t, s.Error, "lines 1-4")
}
