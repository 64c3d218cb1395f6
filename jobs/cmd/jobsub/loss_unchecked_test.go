package main

import (
	"io"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// A server that dies or stalls after the last job leaves the run without its check for lost jobs.
func TestUnansweredLastCheckFailsTheRun(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		input         string
		stall, resume bool
	}{
		"death":               {input: "nnn|"},
		"death, with a state": {input: "nnn|", resume: true},
		"stall, with ids":     {input: "nii|", stall: true},
		"stall, with a state": {input: "nnn|", stall: true, resume: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testserver.StartRedis(t, testserver.RedisOptions{})
			link := startFailingLink(t, server, tc.stall)

			args := []string{"submit", "--skip-corrupt", "--max-outage", "3s", "--to", "redis://" + link.addr, file(t, script(tc.input))}
			if tc.resume {
				args = append(args, "--resume", filepath.Join(t.TempDir(), "state"))
			}
			w := &stepWriter{steps: []func(){onceStored(t, server, 3, link.fail)}}
			code := run(args, std{strings.NewReader(""), io.Discard, w})

			errs := w.text.String()
			require.Equal(t, exitFailed, code, errs)
			require.Contains(t, errs, "the last check for lost jobs failed")
			require.Equal(t, 3, jobCount(server))
		})
	}
}

// The last check waits for a server that restarts, and the run fails only if that has lost the jobs.
func TestLastCheckWaitsThroughAnOutage(t *testing.T) {
	t.Parallel()
	for _, empty := range []bool{false, true} {
		server := testserver.StartRedis(t, testserver.RedisOptions{})
		var refused atomic.Int64 // negative until the outage begins
		refused.Store(-1)
		addr := interpose.Start(t, server.Addr(), func(r interpose.Request) string {
			if r.Words[0] == "EVAL" && refused.Load() >= 0 && refused.Add(1) <= 3 {
				return "-LOADING Redis is loading the dataset in memory\r\n"
			}
			return r.Run()
		})

		s, errs := stepped(t, []string{"--to", "redis://" + addr, file(t, script("nnn|"))}, onceStored(t, server, 3, func() {
			refused.Store(0)
			if empty {
				server.Text("FLUSHALL")
			}
		}))

		require.Equal(t, empty, s.Exit == exitFailed, errs)
		require.Greater(t, refused.Load(), int64(3))
	}
}

// failingLink stands for a server that fails after it has answered the requests that it has begun.
type failingLink struct {
	addr string
	fail func()
}

// startFailingLink returns a link that, once failed, ignores each request if stall is set, and
// otherwise closes its connection.
func startFailingLink(t *testing.T, server *testserver.Redis, stall bool) failingLink {
	failed := make(chan struct{})
	addr := interpose.Start(t, server.Addr(), func(r interpose.Request) string {
		select {
		case <-failed:
		default:
			return r.Run()
		}
		if stall {
			<-t.Context().Done()
		}
		return ""
	})
	return failingLink{addr, func() { close(failed) }}
}

// The last check is resent after a lost reply, so it must leave the keys that it reads.
func TestLastCheckSurvivesALostReply(t *testing.T) {
	t.Parallel()
	for _, queue := range []string{"list=jobs", "sidekiq=jobs&task=Deliver"} {
		server := testserver.StartRedis(t, testserver.RedisOptions{})
		var armed atomic.Bool
		addr := interpose.Start(t, server.Addr(), func(r interpose.Request) string {
			reply := r.Run()
			if r.Words[0] == "EVAL" && strings.Contains(r.Words[1], "evicted_keys") && armed.Swap(false) {
				return ""
			}
			return reply
		})

		armed.Store(true)
		s, errs := submitForSummary(t, "--to", "redis://"+addr+"?"+queue, file(t, `{"payload":[1]}`+"\n"))
		require.Zero(t, s.Exit, errs)
		require.False(t, armed.Load(), "the producer has not checked its lane")

		// The cut can also hit the deletion of the unused key of Sidekiq's other sender, which then expires.
		keys, err := server.Do("KEYS", "*:producer:*")
		require.NoError(t, err)
		for _, key := range keys.([]any) {
			require.Equal(t, "0 0", server.Text("GET", key.(string)))
			require.Positive(t, server.Int("TTL", key.(string)))
		}
	}
}

// A loss in the lane of one sender starts at its own lines, also if the other sender had the last batch.
func TestLastCheckNamesTheLinesOfTheRightSender(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t, testserver.RedisOptions{})
	var key, count string
	s, errs := stepped(t, []string{"--to", "redis://" + server.Addr(), file(t, script("nn|nn|ii|"))},
		onceStored(t, server, 2, func() {
			key = server.Text("EVAL", "return redis.call('KEYS', '*:producer:*')[1]", "0")
			count = server.Text("GET", key)
		}),
		onceStored(t, server, 4, func() {}),
		onceStored(t, server, 6, func() { server.Text("SET", key, count) }))

	require.Equal(t, exitFailed, s.Exit, errs)
	require.Contains(t, s.Error, "lines 4-5")
}

// A server that has become a replica after the last job can still show that it has them all.
func TestAReplicaPassesTheLastCheck(t *testing.T) {
	t.Parallel()
	server, other := testserver.StartRedis(t, testserver.RedisOptions{}), testserver.StartRedis(t, testserver.RedisOptions{})
	other.Text("CONFIG", "SET", "requirepass", "secret") // so the replica keeps its data
	host, port, _ := strings.Cut(other.Addr(), ":")

	s, errs := stepped(t, []string{"--max-outage", "2s", "--to", "redis://" + server.Addr(), file(t, script("nnn|"))},
		onceStored(t, server, 3, func() { server.Text("REPLICAOF", host, port) }))
	require.Zero(t, s.Exit, errs)
}
