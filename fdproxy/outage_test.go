package main

import (
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// If a client closes right after writing, its replies cannot be delivered, but its remaining
// commands must still run.
func TestWriteThenCloseRunsEveryCommand(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	socket, _ := start(t, s.Addr())
	for range 5 {
		conn, r := connect(t, socket)
		requireReply(t, conn, r, "PING", "+PONG")
		_, err := io.WriteString(conn, strings.Repeat("LPUSH q 1\r\n", 5000))
		require.NoError(t, err)
		require.NoError(t, conn.Close())
	}
	require.Eventually(t, func() bool { return s.Int("LLEN", "q") == 25000 }, time.Minute, 10*time.Millisecond)
}

func TestOnFailureChoosesBetweenAnErrorReplyAndADisconnect(t *testing.T) {
	t.Parallel()
	s, addr, err := scripted.ListenTCP(scripted.Options{Script: func(_ *scripted.ServerConn, r scripted.Request) (a scripted.Action) {
		if r.Token() == "lost" {
			a = scripted.DropAfter()
		}
		return a
	}})
	require.NoError(t, err)
	defer s.Close()
	var hints hintCounter
	for mode, want := range map[string]string{"reply": "^-UNCERTAIN .*\r\n$", "close": "^$"} {
		socket, _ := startLogging(t, &hints, addr, "--on-failure="+mode)
		for range 2 {
			conn, r := connect(t, socket)
			_, err = io.WriteString(conn, "INCR lost\r\n")
			require.NoError(t, err)
			line, _ := r.ReadString('\n')
			require.Regexp(t, want, line)
		}
	}
	require.Equal(t, 4, s.Executions("lost"))
	require.Eventually(t, func() bool { return hints.Load() > 0 }, time.Minute, time.Millisecond)
	require.EqualValues(t, 1, hints.Load(), "only the first error reply is logged")
}

// hintCounter is a log writer that counts the log messages that recommend --on-failure=close.
type hintCounter struct{ atomic.Int32 }

func (h *hintCounter) Write(line []byte) (int, error) {
	h.Add(int32(strings.Count(string(line), "--on-failure=close")))
	return len(line), nil
}

func TestTheHealthCheckFollowsTheServer(t *testing.T) {
	t.Parallel()
	s, page := testserver.StartRedis(t, testserver.RedisOptions{Password: "secret"}), filepath.Join(t.TempDir(), "p")
	start(t, s.Addr(), "--status", page)
	status := func(path string) int {
		response, _ := get(t, page, path)
		return response.StatusCode
	}
	healthy := func() bool { return status("/healthz") == http.StatusOK }
	require.Eventually(t, healthy, time.Minute, 10*time.Millisecond)
	s.Kill9()
	require.Equal(t, http.StatusServiceUnavailable, status("/healthz"))
	require.Equal(t, http.StatusOK, status("/livez"))
	s.Restart()
	require.Eventually(t, healthy, time.Minute, 10*time.Millisecond)
}

func TestReadinessFollowsTheConnectionsThatServeClients(t *testing.T) {
	t.Parallel()
	s, page := testserver.StartRedis(t, testserver.RedisOptions{}), socketPath(t)
	socket, _ := start(t, s.Addr(), "--status", page)
	ready := func() int {
		response, _ := get(t, page, "/readyz")
		return response.StatusCode
	}
	conn, r := connect(t, socket)
	requireReply(t, conn, r, "SELECT 1", "+OK")
	requireReply(t, conn, r, "CONFIG SET maxclients 1", "+OK")
	require.Equal(t, http.StatusOK, ready())
	requireReply(t, conn, r, "SET k v", "+OK")
	s.Stop()
	require.Equal(t, http.StatusServiceUnavailable, ready())
	s.Restart()
	require.Eventually(t, func() bool { return ready() == http.StatusOK }, time.Minute, 10*time.Millisecond)
}
