package server

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs/wire"
)

func TestAForeignHostIsRefusedUnlessAllowed(t *testing.T) {
	t.Parallel()
	s := start(t, Options{AllowHosts: []string{"jobs.example"}})
	require.NoError(t, dialLeader(t, s).Close())
	for host, want := range map[string]string{"other.example": "403", "jobs.example:80": "200", "localhost": "200"} {
		for _, request := range []string{"GET /backup", "GET /metrics", "HEAD /healthz"} {
			c := dial(t, s)
			fmt.Fprintf(c, "%s HTTP/1.1\r\nHost: %s\r\n\r\n", request, host)
			reply, err := io.ReadAll(c)
			require.NoError(t, err)
			require.Contains(t, string(reply), "HTTP/1.1 "+want)
		}
	}
}

func TestHealthAndMetricsFollowTheCluster(t *testing.T) {
	t.Parallel()
	addrs := testserver.FreeAddrs(t, 3)
	o := Options{Peers: addrs, Secret: "open sesame"}
	var all []*Server
	for _, o.Addr = range addrs {
		if len(all) > 0 {
			alive, _ := get(t, "http://"+addrs[0]+"/healthz", "")
			ready, _ := get(t, "http://"+addrs[0]+"/readyz", "")
			require.Equal(t, []int{200, 503}, []int{alive, ready})
		}
		all = append(all, start(t, o))
	}
	shows := func(path, want string, on ...string) {
		require.Eventually(t, func() (found bool) {
			for _, addr := range on {
				status, body := get(t, "http://"+addr+path, o.Secret)
				found = found || status == 200 && strings.Contains(body, want)
			}
			return found
		}, time.Minute, 20*time.Millisecond, want)
	}
	for _, addr := range addrs {
		shows("/readyz", "ok", addr)
	}
	require.NoError(t, all[2].Close())
	shows("/metrics", fmt.Sprintf("jobd_peer_up{peer=%q} 0", addrs[2]), addrs[:2]...)
	shows("/metrics", fmt.Sprintf("jobd_peer_stalled{peer=%q} ", addrs[2]), addrs[:2]...)
	shows("/metrics", `jobd_stalled{cause="disk"} 0`, addrs[0])
	shows("/metrics", `jobd_stepdowns_total{cause="replication"} 0`, addrs[0])
}

func TestAQueueNameCannotBreakTheMetrics(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	dialLeader(t, s).do(wire.Submit{Job: wire.Job{ID: "a", Queue: "\t\xff\"\n"}})
	_, body := get(t, "http://"+s.Addr()+"/metrics", "")
	require.Contains(t, body, `jobd_jobs_waiting{queue="\\x09\\xff\"\n"} 1`)
}

func TestAnInterruptedBackupIsAnHTTPError(t *testing.T) {
	t.Parallel()
	s := start(t, Options{})
	c := dialLeader(t, s)
	for i := range 32 { // more data than the socket buffers hold
		c.do(wire.Submit{Job: wire.Job{ID: fmt.Sprint(i), Queue: "q", Payload: make([]byte, wire.MaxPayload)}})
	}
	reply, err := http.Get("http://" + s.Addr() + "/backup")
	require.NoError(t, err)
	defer reply.Body.Close()
	require.Positive(t, reply.ContentLength, "HTTP/1.0 clients have no chunks to detect a cut by")
	require.NoError(t, s.Close())
	_, err = io.Copy(io.Discard, reply.Body)
	require.ErrorIs(t, err, io.ErrUnexpectedEOF)
}

func TestAuthenticationFollowsRFC9110(t *testing.T) {
	t.Parallel()
	s := start(t, Options{Secret: "open sesame"})
	for header, want := range map[string]string{
		"Bearer open sesame": "200 OK", "bEARER   open sesame": "200 OK", "open sesame": "200 OK",
		"Basic open sesame": `Www-Authenticate: Bearer realm="jobd"`, "Bearer": "401",
	} {
		c := dial(t, s)
		fmt.Fprintf(c, "HEAD /metrics HTTP/1.1\r\nHost: localhost\r\nAuthorization: %s\r\n\r\n", header)
		reply, err := io.ReadAll(c)
		require.NoError(t, err)
		require.Contains(t, string(reply), want, header)
	}
}

func TestQueueMetricsShowLongestWaitAndConfiguredLimits(t *testing.T) {
	var b strings.Builder
	now := time.Now()
	queueMetrics(&b, []wire.Queue{
		{Name: "a", Oldest: now.Add(-1500 * time.Millisecond), Retrying: 8, Done: 12_000_000, Limits: wire.QueueLimits{Rate: 0.5}}, {Name: "b"},
	}, now)
	require.Subset(t, strings.Split(b.String(), "\n"), []string{
		`jobd_longest_wait_seconds{queue="a"} 1.5`, `jobd_longest_wait_seconds{queue="b"} 0`, `jobd_jobs_retrying{queue="a"} 8`,
		`jobd_jobs_done_total{queue="a"} 12000000`, `jobd_queue_max_rate{queue="a"} 0.5`,
	})
	require.NotContains(t, b.String(), "jobd_queue_max_running{")
}
