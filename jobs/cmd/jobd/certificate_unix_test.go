//go:build unix

package main

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/certificate"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
	"github.com/fdengine/fullduplex/jobs/internal/jobdtest"
	"github.com/fdengine/fullduplex/jobs/internal/testnode"
)

const (
	shortLife    = 6 * time.Second
	pastTheGrace = 14 * time.Second
	expiredLog   = `why="the certificate expired`
)

// tlsNodes is a cluster in which each node has its own certificate.
type tlsNodes struct {
	t        *testing.T
	ca       *certificate.Pair
	dir, url string
	addrs    []string
	nodes    []daemon
	client   *jobs.Client
}

// startTLSNodes starts nodes whose certificates expire after life. It waits for them if that is positive.
func startTLSNodes(t *testing.T, size int, life time.Duration) *tlsNodes {
	testserver.SkipIfShort(t)
	t.Parallel()
	ca, err := certificate.Issue(nil)
	require.NoError(t, err)
	c := &tlsNodes{t: t, ca: ca, dir: t.TempDir(), addrs: testserver.FreeAddrs(t, size), nodes: make([]daemon, size)}
	require.NoError(t, jobdtest.ReplaceFile(filepath.Join(c.dir, "ca"), ca.CertPEM))
	c.url = "jobds://" + strings.Join(c.addrs, ",") + "?tls-ca=" + filepath.Join(c.dir, "ca")
	for i := range size {
		c.issue(i, -time.Hour, life)
		c.start(i)
	}
	for i := 0; i < size && life > 0; i++ {
		c.awaitStatus(i, http.StatusOK)
	}
	o, err := jobs.ParseURL(c.url)
	require.NoError(t, err)
	o.Member = jobs.NewMember("test") // stays connected
	c.client = testnode.Connect(t, o)
	return c
}

func (c *tlsNodes) file(i int) string { return filepath.Join(c.dir, strconv.Itoa(i)) }

func (c *tlsNodes) start(i int) {
	c.nodes[i] = startJobd(c.t, "--peers", strings.Join(c.addrs, ","), "--id", strconv.Itoa(i+1), "--failover", "3s",
		"--tls-ca", filepath.Join(c.dir, "ca"), "--tls-cert", c.file(i), "--tls-key", c.file(i), c.file(i)+".data")
}

func (c *tlsNodes) issue(i int, from, to time.Duration) (expiry time.Time) {
	pair, err := certificate.IssueBetween(c.ca, time.Now().Add(from), time.Now().Add(to), "127.0.0.1")
	require.NoError(c.t, err)
	require.NoError(c.t, jobdtest.ReplaceFile(c.file(i), slices.Concat(pair.CertPEM, pair.KeyPEM)))
	return pair.Cert.NotAfter
}

func (c *tlsNodes) expire(nodes ...int) {
	for _, i := range nodes {
		c.issue(i, -time.Hour, shortLife)
	}
	for _, i := range nodes {
		c.nodes[i].awaitLog(expiredLog)
	}
}

// probe sends a request as a load balancer does, without verifying the certificate.
func probe(method, addr, path string) (status int, body string) {
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	request, _ := http.NewRequest(method, "https://"+addr+path, nil)
	reply, err := (&http.Client{Transport: transport, Timeout: time.Minute}).Do(request)
	if err != nil {
		return 0, err.Error()
	}
	defer reply.Body.Close()
	text, _ := io.ReadAll(reply.Body)
	return reply.StatusCode, string(text)
}

func (c *tlsNodes) awaitStatus(i, want int) {
	require.Eventually(c.t, func() bool {
		status, _ := probe("GET", c.addrs[i], "/readyz")
		return status == want
	}, time.Minute, 100*time.Millisecond, "node %d, status %d", i, want)
}

// leader submits a job, and returns the node that serves the client.
func (c *tlsNodes) leader() int {
	_, err := c.client.Submit(c.t.Context(), jobs.Job{Queue: "q"})
	require.NoError(c.t, err)
	stats, err := c.client.Stats(c.t.Context())
	require.NoError(c.t, err)
	return slices.Index(c.addrs, stats.Node)
}

func (c *tlsNodes) requireState(i int, state string) {
	_, out := runLine("member", "list", "--to", c.url)
	require.Regexp(c.t, c.addrs[i]+` +\w+ +`+state, out)
}

func TestExpiredFollowerIsShownAndRecovers(t *testing.T) {
	c := startTLSNodes(t, 3, time.Hour)
	bad := (c.leader() + 1) % 3
	c.expire(bad)
	c.requireState(bad, "certificate-expired")
	c.awaitStatus(bad, http.StatusServiceUnavailable)

	c.issue(bad, time.Hour, 2*time.Hour)
	c.nodes[bad].awaitLog("not yet valid")
	c.requireState(bad, "certificate-not-yet-valid")

	expiry := c.issue(bad, -time.Hour, time.Hour)
	c.awaitStatus(bad, http.StatusOK)
	c.requireState(bad, "ok")
	_, metrics := probe("GET", c.addrs[bad], "/metrics")
	require.Contains(t, metrics, fmt.Sprintf("\njobd_certificate_expiry_timestamp_seconds %d\n", expiry.Unix()))
}

func TestCertificatesExpireTogether(t *testing.T) {
	c := startTLSNodes(t, 3, time.Hour)
	leader := c.leader()
	c.expire(0, 1, 2)
	time.Sleep(pastTheGrace) // in which nothing may happen
	require.Equal(t, leader, c.leader())
	for i := range c.nodes {
		c.awaitStatus(i, http.StatusOK)
	}
}

// Only the first leader has a valid majority to hand over to.
func TestCertificatesExpireInTurn(t *testing.T) {
	c := startTLSNodes(t, 3, time.Hour)
	first := c.leader()
	c.expire(first)
	require.Eventually(t, func() bool { return c.leader() != first }, time.Minute, 200*time.Millisecond)
	second := c.leader()
	for _, i := range []int{second, 3 - first - second} {
		c.expire(i)
		time.Sleep(pastTheGrace) // in which nothing may happen
		require.Equal(t, second, c.leader())
		c.awaitStatus(i, http.StatusOK)
	}
	for i := range c.nodes {
		c.issue(i, -time.Hour, time.Hour)
		c.awaitStatus(i, http.StatusOK)
	}
}

// The error for an expired certificate holds the current time.
func TestChangingCauseOfAWaitIsLogged(t *testing.T) {
	c := startTLSNodes(t, 2, -time.Minute)
	c.nodes[0].awaitLog("x509: certificate has expired")
}

func TestCertificateOfAnotherCAIsWarnedOfOnce(t *testing.T) {
	c := startTLSNodes(t, 1, time.Hour)
	other, err := certificate.Issue(nil)
	require.NoError(t, err)
	for i, ca := range []*certificate.Pair{c.ca, other, other} {
		c.ca = ca
		expiry := c.issue(0, -time.Hour, time.Duration(2+i)*time.Hour)
		require.Eventually(t, func() bool {
			_, metrics := probe("GET", c.addrs[0], "/metrics")
			warnings := strings.Count(c.nodes[0].Output(), "does not verify the new certificate")
			return strings.Contains(metrics, fmt.Sprint(expiry.Unix())) && warnings == min(i, 1)
		}, time.Minute, 100*time.Millisecond)
	}
}

func TestChecksOfALoadBalancer(t *testing.T) {
	c := startTLSNodes(t, 1, time.Hour)
	addr := testserver.FreeAddrs(t, 1)[0]
	api := startJobd(t, "api", "--listen", addr, "--to", c.url, "--tls-cert", c.file(0), "--tls-key", c.file(0))
	awaitReady(t, addr, &tls.Config{RootCAs: c.ca.Roots()})
	t.Run("methods", func(t *testing.T) {
		for _, addr := range []string{c.addrs[0], addr} {
			for _, request := range []string{"HEAD /healthz", "HEAD /readyz", "OPTIONS /healthz", "OPTIONS /readyz"} {
				method, path, _ := strings.Cut(request, " ")
				status, body := probe(method, addr, path)
				require.Equal(t, http.StatusOK, status, "%s: %s", request, body)
			}
		}
	})
	t.Run("TCP", func(t *testing.T) {
		for i, text := range []string{"", "", "not TLS"} {
			conn, err := net.Dial("tcp", addr)
			require.NoError(t, err)
			if i == 0 {
				require.NoError(t, conn.(*net.TCPConn).SetLinger(0)) // ends with a reset
			}
			_, err = io.WriteString(conn, text)
			require.NoError(t, err)
			require.NoError(t, conn.Close())
		}
		api.awaitLog("does not look like a TLS handshake")
		require.NoError(t, api.Terminate(t.Context()))
		require.Equal(t, 1, strings.Count(api.Output(), "handshake error"), api.Output())
	})
}
