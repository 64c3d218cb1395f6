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
			if r.Words[0] == "GET" && refused.Load() >= 0 && refused.Add(1) <= 3 {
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
