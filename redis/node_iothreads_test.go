package redis

import (
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
)

func ioThreads(n string) scripted.Action {
	return scripted.Action{Reply: scripted.AppendRequest(nil, "io-threads", n)}
}

// useValkey makes calls on three connections to a server that answers CONFIG with the given action. It
// returns how often the server was asked.
func useValkey(t *testing.T, version string, config scripted.Action, o Options) int {
	var asked atomic.Int32
	server := posingAs("valkey", version)
	server.Script = func(_ *scripted.ServerConn, req scripted.Request) scripted.Action {
		if req.Verb() != "CONFIG" {
			return scripted.Action{}
		}
		asked.Add(1)
		return config
	}
	bubble(t, server, o, func(t *testing.T, r *rig) {
		for range 3 {
			began := time.Now()
			do(t, r.Client, Echo("a"))
			require.Zero(t, time.Since(began))
			time.Sleep(70 * time.Second) // between two idle pings: cutting one logs a warning of its own
			r.server.CloseConns()
			time.Sleep(time.Second)
		}
	})
	return int(asked.Load())
}

func TestOnlyValkey910WithThreadsIsLogged(t *testing.T) {
	for name, c := range map[string]struct {
		version       string
		config        scripted.Action
		asked, logged int
	}{
		"threads":    {"9.1.0", ioThreads("2"), 1, 1},
		"one thread": {"9.1.0", ioThreads("1"), 1, 0},
		"fixed":      {"9.1.1", ioThreads("2"), 0, 0},
		"denied":     {"9.1.0", scripted.Refuse("NOPERM no"), 1, 0},
		"closes":     {"9.1.0", scripted.DropBefore(), 1, 0},
		"hangs":      {"9.1.0", scripted.Stall(), 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var log lockedBuffer
			require.Equal(t, c.asked, useValkey(t, c.version, c.config, logTo(&log)))
			require.Equal(t, c.logged, strings.Count(log.text(), "\n"), log.text())
			require.Equal(t, c.logged, strings.Count(log.text(), `level=ERROR msg="Valkey 9.1.0 with io-threads`))
		})
	}
}

func TestThreadsAreLoggedOnceAProcessWithoutALogger(t *testing.T) {
	const inChild = "FULLDUPLEX_TEST_THREADS_CHILD"
	if os.Getenv(inChild) != "" {
		for range 2 {
			useValkey(t, "9.1.0", ioThreads("2"), Options{})
		}
		return
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), inChild+"=1")
	out, err := child.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Equal(t, 1, strings.Count(string(out), "ERROR Valkey 9.1.0 with io-threads"), "%s", out)
}
