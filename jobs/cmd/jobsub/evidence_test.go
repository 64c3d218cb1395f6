package main

import (
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/relay"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// stopInOutage runs jobsub until the server has three jobs, and then makes the server unreachable. It
// returns the arguments that resume the run through the relay.
func stopInOutage(t *testing.T, server *testserver.Redis, user, letters string) ([]string, *relay.Relay) {
	link := relay.Start(t, server.Addr(), relay.Options{})
	args := []string{"--to", "redis://" + user + link.Addr(), "--resume", filepath.Join(t.TempDir(), "state"), file(t, script(letters))}
	s, errs := steppedIntoOutage(t, args, func() {
		awaitJobs(t, 3, server)
		link.Refuse()
		link.Each((*relay.Link).Cut)
	})
	require.Equal(t, exitFailed, s.Exit, errs)
	require.NoError(t, link.Admit())
	return args, link
}

func TestKeysHaveNoTTLAndAreDeletedAtTheEnd(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	for _, flags := range [][]string{nil, {"--resume", filepath.Join(t.TempDir(), "state")}} {
		server.Text("FLUSHALL")
		s, errs := stepped(t, append(flags, "--to", "redis://"+server.Addr(), file(t, script("nin|"))), func() {
			awaitJobs(t, 3, server)
			keys, err := server.Do("KEYS", "jobs:producer:*")
			require.NoError(t, err)
			require.Len(t, keys, 2)
			for _, key := range keys.([]any) {
				require.Equal(t, -1, server.Int("TTL", key.(string)))
			}
		})
		require.Zero(t, s.Exit, errs)
		require.Equal(t, "[]", server.Text("KEYS", "jobs:producer:*"))
	}
}

// The third job is of the other kind, so the first two are acknowledged before it is sent.
func TestVanishedKeysNeverEndInSuccess(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	args, _ := stopInOutage(t, server, "", "nni|i")
	server.Text("FLUSHALL")
	s, errs := stepped(t, args)
	require.Equal(t, exitFailed, s.Exit)
	require.Regexp(t, "may have lost 2 acknowledged jobs.*only that key was evicted: lines 1-2", s.Error, errs)
	require.Zero(t, jobCount(server))

	s, errs = stepped(t, args)
	require.Equal(t, exitFailed, s.Exit)
	require.EqualValues(t, 2, s.Maybe, errs)
	require.Contains(t, errs, "--maybe skip")
	require.Equal(t, 2, jobCount(server), "the jobs with ids")
	for _, flags := range [][]string{{"--maybe", "skip"}, nil} {
		s, errs = stepped(t, append(args, flags...))
		require.Zero(t, s.Exit, errs)
		require.EqualValues(t, 4, s.Earlier)
		require.Equal(t, 2, jobCount(server))
	}
}

func TestJobsWithIDsAreResentAfterTheirKeyHasVanished(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	args, _ := stopInOutage(t, server, "", "iin|i")
	server.Text("EVAL", `for _, key in ipairs(redis.call('KEYS', 'jobs:producer:*')) do
		if string.find(redis.call('GET', key), '\r\n') then redis.call('DEL', key) end end return 'OK'`, "0")
	server.Text("SREM", "jobs:ids", "job-2") // only this one is lost
	s, errs := stepped(t, args)
	require.Zero(t, s.Exit, errs)
	require.Contains(t, errs, "2 acknowledged jobs with ids has vanished")
	require.Contains(t, errs, "can run twice")
	require.EqualValues(t, 1, s.Known)
	require.Equal(t, 5, jobCount(server))
}

func TestAKeyThatVanishesDuringARunFailsIt(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	for input, withoutIDs := range map[string]string{"nni|n": "lines 1-2", "iin|i": "lines 3"} {
		server.Text("FLUSHALL")
		args := []string{"--to", "redis://" + server.Addr(), "--resume", filepath.Join(t.TempDir(), "state"), file(t, script(input))}
		began := time.Now()
		s, errs := stepped(t, args, func() { awaitJobs(t, 3, server); server.Text("FLUSHALL") })
		require.Equal(t, exitFailed, s.Exit, errs)

		// The check at the end of a run has a fixed timeout. If a pause cuts it short, the next run
		// must name the lost jobs, except those with ids, which it resends.
		lost := "lines 1-"
		if strings.Contains(s.Error, "cannot be read: command timed out") {
			require.GreaterOrEqual(t, time.Since(began), 2*time.Second, "the check gave up early")
			lost = withoutIDs
			s, errs = stepped(t, args)
			require.Equal(t, exitFailed, s.Exit, errs)
		}
		require.Contains(t, s.Error, lost)
	}
}

func TestAReplicaProvesNoLoss(t *testing.T) {
	t.Parallel()
	server, stale := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	silent := testserver.StartRedis(t, testserver.RedisOptions{})
	silent.Stop()
	host, port, _ := strings.Cut(silent.Addr(), ":")
	stale.Text("REPLICAOF", host, port)
	server.Text("ACL", "SETUSER", "u", "on", ">pw", "~jobs*", "+eval", "+get", "+set", "+pexpire", "+xadd", "+sadd", "+srem")
	stale.Text("ACL", "SETUSER", "u", "on", ">pw", "~*", "+@all")
	args, link := stopInOutage(t, server, "u:pw@", "nni|n")

	link.SetBackend(stale.Addr())
	s, errs := stepped(t, append(args, "--max-outage", testserver.ShortTimeout.String()))
	require.Equal(t, exitFailed, s.Exit)
	require.Nil(t, s.Lost, errs)
	link.SetBackend(server.Addr())
	s, errs = stepped(t, args)
	require.Zero(t, s.Exit, errs)
	require.Equal(t, 4, jobCount(server))
}

// A server that has become a replica may lag, so a key that it lacks at the end of a run has not vanished.
// The run then has no answer to its last check.
func TestAReplicaProvesNoLossAfterTheLastBatch(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	silent := testserver.StartRedis(t, testserver.RedisOptions{})
	silent.Stop()
	host, port, _ := strings.Cut(silent.Addr(), ":")

	s, errs := stepped(t, []string{"--to", "redis://" + server.Addr(), "--max-outage", "3s", file(t, script("nnn|"))}, onceStored(t, server, 3, func() {
		deleteProducerKeys(server)
		server.Text("REPLICAOF", host, port)
	}))
	require.Equal(t, exitFailed, s.Exit, errs)
	require.Contains(t, errs, "the last check for lost jobs failed")
	require.NotContains(t, errs, "vanished")
	require.Nil(t, s.Lost)
}

// The keys in the state of an earlier release last ten minutes, so their absence is only a warning.
func TestKeysOfEarlierReleasesKeepTheirRule(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	args, _ := stopInOutage(t, server, "", "nni|i")
	text, err := os.ReadFile(args[3])
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(args[3], []byte(asEarlierRelease(string(text))), 0o600))
	server.Text("FLUSHALL")
	s, errs := stepped(t, args)
	require.Zero(t, s.Exit, errs)
	require.Contains(t, errs, "add --verify to this command, with the same --resume")
}

// asEarlierRelease rewrites a state file with only the fields that release 17be352 knows.
func asEarlierRelease(text string) string {
	header, records, _ := strings.Cut(text, "\n")
	out := header + "\n"
	for record := range strings.Lines(records) {
		var fields []string
		for _, field := range strings.Fields(record) {
			if counter, ok := strings.CutPrefix(field, "e="); ok {
				field = "p=" + counter
			}
			if !strings.HasPrefix(field, "n=") && !strings.HasPrefix(field, "#") {
				fields = append(fields, field)
			}
		}
		record = strings.Join(fields, " ")
		out += fmt.Sprintf("%s #%08x\n", record, crc32.ChecksumIEEE([]byte(record)))
	}
	return out
}
