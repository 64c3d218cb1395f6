package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/scripted"
	"github.com/fdengine/fullduplex/internal/testserver"
)

// The first failed write of a reply dropped the rest of the client's commands.
func TestWriteThenCloseRunsEveryCommand(t *testing.T) {
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	socket, _ := start(t, s.Addr())
	for range 5 {
		conn, r := connect(t, socket)
		say(t, conn, r, "PING", "+PONG")
		_, err := io.WriteString(conn, strings.Repeat("LPUSH q 1\r\n", 5000))
		require.NoError(t, err)
		require.NoError(t, conn.Close())
	}
	require.Eventually(t, func() bool { return s.Int("LLEN", "q") == 25000 }, time.Minute, 10*time.Millisecond)
}

func TestOnFailureChoosesBetweenAnErrorReplyAndADisconnect(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s := scripted.New(scripted.Options{Script: func(_ *scripted.ServerConn, r scripted.Request) (a scripted.Action) {
		if r.Token() == "lost" {
			a = scripted.DropAfter()
		}
		return a
	}})
	defer s.Close()
	s.Serve(l)
	for mode, want := range map[string]string{"reply": "^-UNCERTAIN .*\r\n$", "close": "^$"} {
		socket, _ := start(t, l.Addr().String(), "--on-failure="+mode)
		conn, r := connect(t, socket)
		_, err = io.WriteString(conn, "INCR lost\r\n")
		require.NoError(t, err)
		line, _ := r.ReadString('\n')
		require.Regexp(t, want, line)
	}
	require.Equal(t, 2, s.Executions("lost"))
}

func TestTheHealthCheckFollowsTheServer(t *testing.T) {
	s, page := testserver.StartRedis(t, testserver.RedisOptions{Password: "secret"}), filepath.Join(t.TempDir(), "p")
	start(t, s.Addr(), "--status", page)
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", page) },
	}}
	status := func(path string) int {
		response, err := client.Get("http://fdproxy" + path)
		require.NoError(t, err)
		defer response.Body.Close()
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
