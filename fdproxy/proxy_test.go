package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/fdengine/fullduplex/internal/testrig/scripted"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

// asProxy is the environment variable that makes the test binary run as fdproxy.
const asProxy = "FDPROXY_TEST_MAIN"

func TestMain(m *testing.M) {
	if os.Getenv(asProxy) != "" {
		main()
		return
	}
	goleak.VerifyTestMain(m)
}

// readyLog is a log writer whose channel is closed when the proxy logs that it is serving.
type readyLog chan struct{}

func (s readyLog) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("msg=serving")) {
		close(s)
	}
	return len(line), nil
}

// start runs the proxy in front of server, and returns the path of the proxy's Unix socket. stop
// shuts the proxy down as SIGTERM does, and returns its error.
func start(t *testing.T, server string, args ...string) (socket string, stop func() error) {
	return startLogging(t, io.Discard, server, args...)
}

// socketPath returns a path that is short enough for a socket.
func socketPath(t *testing.T) string {
	dir, err := os.MkdirTemp("", "fd")
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return filepath.Join(dir, "s")
}

func startLogging(t *testing.T, output io.Writer, server string, args ...string) (socket string, stop func() error) {
	socket = socketPath(t)
	ctx, cancel := context.WithCancel(context.Background())
	ended, log := make(chan error, 1), make(readyLog)
	if !slices.Contains(args, "--to") {
		args = append([]string{"--to", "redis://" + server}, args...)
	}
	go func() {
		ended <- run(ctx, append([]string{"--listen", socket}, args...), io.MultiWriter(output, log))
	}()
	over := false
	stop = func() error {
		if over {
			return nil
		}
		over = true
		cancel()
		return <-ended
	}
	t.Cleanup(func() { _ = stop() })
	select {
	case <-log:
	case err := <-ended:
		over = true
		t.Fatal(err)
	}
	return socket, stop
}

func connect(t *testing.T, socket string) (net.Conn, *bufio.Reader) {
	conn, err := net.Dial("unix", socket)
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn, bufio.NewReader(conn)
}

// get requests a path of the status server on a Unix socket.
func get(t *testing.T, socket, path string) (*http.Response, string) {
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", socket) },
	}}
	response, err := client.Get("http://fdproxy" + path)
	require.NoError(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	return response, string(body)
}

func requireReply(t *testing.T, conn net.Conn, r *bufio.Reader, line, want string) {
	_, err := fmt.Fprintf(conn, "%s\r\n", line)
	require.NoError(t, err)
	got, err := r.ReadString('\n')
	require.NoError(t, err)
	require.Equal(t, want+"\r\n", got)
}

func TestClientsGetPendingRepliesAtSIGTERM(t *testing.T) {
	t.Parallel()
	s, addr, err := scripted.ListenTCP(scripted.Options{})
	require.NoError(t, err)
	defer s.Close()
	socket, stop := start(t, addr)
	idle, other := connect(t, socket)
	requireReply(t, idle, other, "PING", "+PONG")
	conn, r := connect(t, socket)
	requireReply(t, conn, r, "PING", "+PONG")
	s.FreezeReplies(true)
	_, err = io.WriteString(conn, "INCR k\r\n")
	require.NoError(t, err)
	require.NoError(t, s.Until(t.Context(), func() bool { return s.Executions("k") == 1 }))

	ended := make(chan error)
	go func() { ended <- stop() }()
	_, err = other.ReadByte() // the idle client has no pending replies, so it is closed at once
	require.ErrorIs(t, err, io.EOF)
	s.FreezeReplies(false)
	rest, err := io.ReadAll(r)
	require.NoError(t, err)
	require.Equal(t, "$1\r\nk\r\n", string(rest))
	require.NoError(t, <-ended)
}

func TestClientsOverLimitGetErrorReply(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	socket, _ := start(t, s.Addr(), "--max-clients", "1")
	conn, r := connect(t, socket)
	requireReply(t, conn, r, "PING", "+PONG")
	_, more := connect(t, socket)
	line, err := more.ReadString('\n')
	require.NoError(t, err)
	require.Contains(t, line, "-ERR max number of clients reached")
	_ = conn.Close()
	require.Eventually(t, func() bool {
		conn, r := connect(t, socket)
		_, _ = io.WriteString(conn, "PING\r\n")
		line, _ := r.ReadString('\n')
		return line == "+PONG\r\n"
	}, time.Minute, time.Millisecond)
}

func TestMaxClientsMustBePositive(t *testing.T) {
	for _, most := range []string{"0", "-1"} {
		require.ErrorContains(t, run(t.Context(), []string{"--max-clients", most}, io.Discard), "--max-clients is "+most)
	}
}

// A socket file left behind by kill -9 must not make the next start fail with "address already in
// use".
func TestOnlyStaleSocketFileIsReplaced(t *testing.T) {
	dir, err := os.MkdirTemp("", "fd")
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "s")
	killed, err := net.Listen("unix", path)
	require.NoError(t, err)
	killed.(*net.UnixListener).SetUnlinkOnClose(false)
	require.NoError(t, killed.Close())
	l, err := listenOn(path)
	require.NoError(t, err)
	_, err = listenOn(path)
	require.ErrorIs(t, err, syscall.EADDRINUSE, "it is served")
	conn, err := net.Dial("unix", path)
	require.NoError(t, err)
	require.NoError(t, conn.Close())
	require.NoError(t, l.Close())

	require.NoError(t, os.WriteFile(path, []byte("precious"), 0o600))
	_, err = listenOn(path)
	require.ErrorIs(t, err, syscall.EADDRINUSE)
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, "precious", string(text))
}

func TestTheStatusPageShowsEachConnection(t *testing.T) {
	t.Parallel()
	s, page := testserver.StartRedis(t, testserver.RedisOptions{}), filepath.Join(t.TempDir(), "page")
	socket, _ := start(t, s.Addr(), "--status", page)
	conn, r := connect(t, socket)
	requireReply(t, conn, r, "SELECT 3", "+OK")
	requireReply(t, conn, r, "INCR k", ":1")
	var stats map[string]struct {
		Clients int
		Engine  struct{ Answered int }
	}
	answered := func() int { return stats[s.Addr()+" db 3 RESP2"].Engine.Answered }
	// Poll, because the statistics count a reply only after the client was sent it.
	for end := time.Now().Add(time.Minute); answered() < 2 && time.Now().Before(end); {
		_, body := get(t, page, "/?stats")
		require.NoError(t, json.Unmarshal([]byte(body), &stats))
	}
	require.Equal(t, 1, stats["fdproxy"].Clients)
	require.Equal(t, 2, answered())
}

func TestDisconnectedClientFreesSlotWhileServerStalls(t *testing.T) {
	t.Parallel()
	s, addr, err := scripted.ListenTCP(scripted.Options{})
	require.NoError(t, err)
	defer s.Close()
	socket, _ := start(t, addr, "--max-clients", "1")
	conn, r := connect(t, socket)
	requireReply(t, conn, r, "PING", "+PONG")
	s.FreezeReplies(true)
	_, err = io.WriteString(conn, "INCR k\r\n")
	require.NoError(t, err)
	require.NoError(t, s.Until(t.Context(), func() bool { return s.Executions("k") == 1 }))
	require.NoError(t, conn.Close())
	require.Eventually(t, func() bool {
		conn, r := connect(t, socket)
		_, _ = io.WriteString(conn, "QUIT\r\n")
		line, _ := r.ReadString('\n')
		return line == "+OK\r\n"
	}, time.Minute, time.Millisecond)
	s.FreezeReplies(false)
}

func TestIdleTimeoutDisconnectsLeakedClients(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Int("SETRANGE", "big", "5000000", "x")
	socket, _ := start(t, s.Addr(), "--max-clients", "1", "--idle-timeout", "200ms")
	// Some of these clients request a 5 MB value and never read it. The idle timeout must
	// disconnect them although the proxy is blocked in writing the reply.
	for _, requests := range []string{"", "GET big\r\n", "GET big\r\nQUIT\r\n", "last"} {
		require.Eventually(t, func() bool {
			conn, r := connect(t, socket)
			_, _ = io.WriteString(conn, "PING\r\n"+requests)
			line, _ := r.ReadString('\n')
			return line == "+PONG\r\n"
		}, time.Minute, 20*time.Millisecond, requests)
	}
}
