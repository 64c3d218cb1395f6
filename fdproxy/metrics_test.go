package main

import (
	"io"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
)

var metricFamily = regexp.MustCompile(`^# HELP (\w+) .+\n# TYPE (\w+) (?:counter|gauge)\n((?:\w+(?:\{\w+="[^"\\\n]*"\})? [\d.]+\n)+)`)

// scrape checks the format of /metrics and returns its series without the prefix "fdproxy_".
func scrape(t *testing.T, page string) map[string]float64 {
	response, body := get(t, page, "/metrics")
	require.Equal(t, "text/plain; version=0.0.4; charset=utf-8", response.Header.Get("Content-Type"))
	all := map[string]float64{}
	for body != "" {
		m := metricFamily.FindStringSubmatch(body)
		require.NotNil(t, m, body)
		require.Equal(t, m[1], m[2])
		for line := range strings.Lines(m[3]) {
			require.Regexp(t, "^"+m[1]+"[ {]", line)
			at := strings.LastIndexByte(line, ' ')
			series := strings.TrimPrefix(line[:at], "fdproxy_")
			require.NotContains(t, all, series)
			value, err := strconv.ParseFloat(strings.TrimSpace(line[at:]), 64)
			require.NoError(t, err)
			all[series] = value
		}
		body = body[len(m[0]):]
	}
	return all
}

// awaitMetrics scrapes until the series include want. One scrape can find a live server down, because
// its PING has only healthTimeout, also to connect.
func awaitMetrics(t *testing.T, page string, want map[string]float64) (got map[string]float64) {
	t.Helper()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		got = scrape(t, page)
		assert.Subset(c, got, want)
	}, time.Minute, 10*time.Millisecond)
	return got
}

func TestMetricsFollowClientsCommandsErrorsAndOutages(t *testing.T) {
	t.Parallel()
	s, page := testserver.StartRedis(t, testserver.RedisOptions{}), socketPath(t)
	socket, _ := start(t, s.Addr(), "--status", page, "--max-clients", "4", "--max-outage", testserver.ShortTimeout.String())
	series := len(scrape(t, page))
	expect := func(want map[string]float64) (got map[string]float64) {
		t.Helper()
		got = awaitMetrics(t, page, want)
		require.Len(t, got, series, "the set of series is fixed")
		return got
	}
	s.Text("ACL", "SETUSER", `a"}b`, "on", "nopass", "+@all", "~*")
	conn, r := connect(t, socket)
	requireReply(t, conn, r, `AUTH 'a"}b' x`, "+OK")
	requireReply(t, conn, r, "SET k v", "+OK")
	for range 2 {
		requireReply(t, conn, r, "INCR k", "-ERR value is not an integer or out of range")
	}
	// Two commands: ECHO's reply only looks like an error, and EXEC's is one.
	requireReply(t, conn, r, "ECHO \"\\n-\"\r\nEXEC", "$2")
	for range 3 {
		_, _ = r.ReadString('\n')
	}
	for _, requests := range []string{"BLPOP l 0\r\n", "SUBSCRIBE c\r\n", "*x\r\n"} {
		other, _ := connect(t, socket)
		_, err := io.WriteString(other, requests)
		require.NoError(t, err)
	}
	expect(map[string]float64{"clients": 3, "clients_accepted_total": 4})
	connect(t, socket)
	connect(t, socket)
	expect(map[string]float64{
		"clients": 4, "clients_max": 4, "clients_blocked": 1, "clients_subscribed": 1, "clients_accepted_total": 5, "clients_refused_total": 1,
		`clients_dropped_total{reason="protocol"}`: 1, "commands_total": 8, "error_replies_total": 4,
		"server_up": 1, "server_outage_seconds": 0, `server_connections{kind="shared"}`: 2, `server_connections{kind="dedicated"}`: 2,
	})

	s.Kill9()
	expect(map[string]float64{"server_up": 0, "server_disconnects_total": 2, `clients_dropped_total{reason="outage"}`: 2})
	_, err := io.WriteString(conn, "INCR n\r\n")
	require.NoError(t, err)
	got := expect(map[string]float64{`commands_failed_total{fate="unavailable"}`: 1, "error_replies_total": 5})
	require.Positive(t, got["server_outage_seconds"])
	require.Positive(t, got["server_dial_failures_total"])
	s.Restart()
	expect(map[string]float64{"server_up": 1, "server_outage_seconds": 0})

	response, _ := get(t, page, "/metrics/other")
	require.Contains(t, response.Header.Get("Content-Type"), "text/html")
}
