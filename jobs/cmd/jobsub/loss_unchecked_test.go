package main

import (
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/interpose"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// A server that dies or stalls after the last job leaves the run without its check for lost jobs. That
// fails only a stalled run with a state, whose repeat adds nothing.
func TestFailedLastCheckIsReported(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		input, policy string
		stall, resume bool
		exit          int
	}{
		"death":                {input: "nnn|"},
		"death, with a state":  {input: "nnn|", resume: true},
		"death, evicting":      {input: "nnn|", policy: "allkeys-lru"},
		"stall":                {input: "nnn|", stall: true},
		"stall, with ids":      {input: "nii|", stall: true},
		"stall, with a state":  {input: "nnn|", stall: true, resume: true, exit: exitFailed},
		"stall, evicting":      {input: "nnn|", stall: true, policy: "allkeys-lru"},
		"stall, only expiring": {input: "nnn|", stall: true, policy: "volatile-lru"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var options testserver.RedisOptions
			if tc.policy != "" {
				options.Args = []string{"--maxmemory", "1gb", "--maxmemory-policy", tc.policy}
			}
			server := testserver.StartRedis(t, options)
			link := startFailingLink(t, server, tc.stall)

			args := []string{"submit", "--idempotent", "--skip-corrupt", "--to", "redis://" + link.addr, file(t, script(tc.input))}
			if tc.resume {
				args = append(args, "--resume", filepath.Join(t.TempDir(), "state"))
			}
			w := &stepWriter{steps: []func(){onceStored(t, server, 3, link.fail)}}
			code := run(args, std{strings.NewReader(""), io.Discard, w})

			errs := w.text.String()
			require.Equal(t, tc.exit, code, errs)
			require.Contains(t, errs, "warning: the last check for lost jobs failed")
			require.NotContains(t, errs, "the input is complete")
			require.Equal(t, 3, jobCount(server))
		})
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
