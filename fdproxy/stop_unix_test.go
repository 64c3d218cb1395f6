//go:build unix

package main

import (
	"bufio"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

var blockedClients = regexp.MustCompile(`\nblocked_clients:\d+`)

// blockedWorker starts a proxy with one client that is blocked in BRPOP.
func blockedWorker(t *testing.T, s *testserver.Redis, flags ...string) (replies *bufio.Reader, stop func() error) {
	socket, stop := start(t, s.Addr(), flags...)
	conn, replies := connect(t, socket)
	blocked := func() string { return blockedClients.FindString(s.Text("INFO", "clients")) }
	before := blocked()
	_, err := io.WriteString(conn, "BRPOP jobs 0\r\n")
	require.NoError(t, err)
	require.Eventually(t, func() bool { return blocked() != before }, time.Minute, 10*time.Millisecond)
	return replies, stop
}

// The server is frozen for longer than any short wait, and then finds the push and the stop together.
func TestStopBesideABusyServerLosesNoJob(t *testing.T) {
	t.Parallel()
	for _, right := range []string{"+client", "-client"} {
		s := testserver.StartRedis(t, testserver.RedisOptions{})
		s.Text("ACL", "SETUSER", "default", right)
		replies, stop := blockedWorker(t, s, "--drain", "2m")
		direct, _ := start(t, s.Addr())
		producer, pushed := connect(t, direct)
		requireReply(t, producer, pushed, "PING", "+PONG")

		s.Stop()
		_, err := io.WriteString(producer, "LPUSH jobs the-job\r\n")
		require.NoError(t, err)
		time.AfterFunc(2500*time.Millisecond, s.Cont)
		require.NoError(t, stop())

		got, _ := io.ReadAll(replies)
		requireReply(t, producer, pushed, "", ":1")
		require.Equal(t, 1, strings.Count(string(got), "the-job")+s.Int("LLEN", "jobs"), right)
	}
}

// The end of --drain also cuts the clients, which must not hide the pop. Many proxies give such a race its chance.
func TestStopFailsIfAPopGetsNoAnswer(t *testing.T) {
	t.Parallel()
	const proxies = 40
	s := testserver.StartRedis(t, testserver.RedisOptions{})
	s.Text("ACL", "SETUSER", "default", "-client")
	var stops []func() error
	for range proxies {
		_, stop := blockedWorker(t, s, "--drain", "3s")
		stops = append(stops, stop)
	}

	results := make(chan error, proxies)
	for _, stop := range stops {
		go func() { results <- stop() }()
	}
	for range proxies {
		require.ErrorContains(t, <-results, "grant CLIENT UNBLOCK and CLIENT ID")
	}
}

func TestCommandsOfADepartedClientAreCountedAndLogged(t *testing.T) {
	t.Parallel()
	s, page := testserver.StartRedis(t, testserver.RedisOptions{}), socketPath(t)
	var log recordedLog
	socket, _ := startLogging(t, &log, s.Addr(), "--status", page)
	send := func(requests string, before func()) {
		conn, r := connect(t, socket)
		requireReply(t, conn, r, "PING", "+PONG")
		before()
		_, err := io.WriteString(conn, requests)
		require.NoError(t, err)
		require.NoError(t, conn.Close())
	}

	send("INCR n\r\nBRPOP jobs 0\r\n", func() {})
	require.Eventually(t, func() bool { return s.Int("EXISTS", "n") == 1 }, time.Minute, 10*time.Millisecond)
	awaitMetrics(t, page, map[string]float64{"clients": 0, "clients_blocked": 0, "commands_dropped_total": 0})

	send(strings.Repeat("INCR n\r\n", 5000), func() {
		s.Kill9()
		awaitMetrics(t, page, map[string]float64{"server_up": 0})
	})
	awaitMetrics(t, page, map[string]float64{"commands_dropped_total": 5000})
	log.await(t, "commands=5000 clients=1")
}
