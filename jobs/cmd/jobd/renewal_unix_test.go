//go:build unix

package main

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/internal/testrig/certificate"
	"github.com/fdengine/fullduplex/internal/testrig/testserver"
	"github.com/fdengine/fullduplex/jobs"
)

// awaitReady polls /readyz at addr until it returns 200. It uses HTTPS unless config is nil.
func awaitReady(t *testing.T, addr string, config *tls.Config) {
	url := "https://" + addr + "/readyz"
	if config == nil {
		url = "http://" + addr + "/readyz"
	}
	client := http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	require.Eventually(t, func() bool {
		r, err := client.Get(url)
		return err == nil && r.Body.Close() == nil && r.StatusCode == http.StatusOK
	}, time.Minute, 20*time.Millisecond, url)
}

func copyFile(t *testing.T, to, from string) {
	b, err := os.ReadFile(from)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(to, b, 0o600))
}

// Nodes, API servers and clients use renewed certificates and CAs without a restart.
func TestRenewedCertificateAndCA(t *testing.T) {
	t.Parallel()
	old, renewed := testserver.NewCertificate(t), testserver.NewCertificate(t)
	addrs := testserver.FreeAddrs(t, 4)
	peers := addrs[:3]
	api := addrs[3]
	files := []string{"--tls-cert", old.CertFile, "--tls-key", old.KeyFile}
	url := "jobds://" + strings.Join(peers, ",") + "?tls-ca=" + old.CertFile
	nodes := map[string]daemon{}
	for i, addr := range peers {
		args := []string{"--peers", strings.Join(peers, ","), "--id", strconv.Itoa(i + 1), "--tls-ca", old.CertFile, t.TempDir()}
		nodes[addr] = startJobd(t, append(args, files...)...)
	}
	startJobd(t, append([]string{"api", "--listen", api, "--to", url}, files...)...)
	for _, addr := range addrs {
		awaitReady(t, addr, old.Client)
	}
	o, err := jobs.ParseURL(url)
	require.NoError(t, err)
	c, err := jobs.New(o)
	require.NoError(t, err)
	defer c.Close()
	stats, err := c.Stats(t.Context())
	require.NoError(t, err)
	leader := nodes[stats.Node]

	copyFile(t, old.KeyFile, renewed.KeyFile)
	require.NoError(t, leader.Signal(syscall.SIGHUP))
	leader.awaitLog("private key does not match")
	awaitReady(t, stats.Node, old.Client)

	copyFile(t, old.CertFile, renewed.CertFile)
	awaitReady(t, stats.Node, renewed.Client)
	leader.Kill()
	awaitReady(t, api, renewed.Client)
	_, err = c.Submit(t.Context(), jobs.Job{Queue: "q"})
	require.NoError(t, err)
}

func TestServersSurviveHangupAndClosedLog(t *testing.T) {
	t.Parallel()
	addrs := testserver.FreeAddrs(t, 2)
	r, w, err := os.Pipe()
	require.NoError(t, err)
	require.NoError(t, r.Close())
	defer w.Close()
	var all []daemon
	for i, args := range [][]string{{"--addr", addrs[0], t.TempDir()}, {"api", "--listen", addrs[1], "--to", "jobd://" + addrs[0]}} {
		cmd := jobdCommand(t, args...)
		cmd.Stdout, cmd.Stderr = w, w
		d := spawn(t, cmd)
		all = append(all, d)
		awaitReady(t, addrs[i], nil)
		require.NoError(t, d.Signal(syscall.SIGHUP))
		awaitReady(t, addrs[i], nil)
	}
	for _, d := range all {
		require.NoError(t, d.Signal(syscall.SIGTERM))
		require.Equal(t, exitDone, d.exitCode())
	}
}

// The packaged systemd unit restarts a failed node unless a restart cannot help. Without the flag
// that the unit passes to jobd, every failure exits with code 1.
func TestSystemdUnitRestartsOnlyRecoverableFailures(t *testing.T) {
	t.Parallel()
	unit, err := os.ReadFile("../../../packaging/jobd.service")
	require.NoError(t, err)
	setting := func(name string) []string {
		_, rest, _ := strings.Cut(string(unit), "\n"+name+"=")
		line, _, _ := strings.Cut(rest, "\n")
		return strings.Fields(line)
	}
	flag, final := setting("ExecStart")[1], setting("RestartPreventExitStatus")
	busy, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer busy.Close()
	damaged := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(damaged, "node"), []byte("garbage"), 0o600))
	for line, restart := range map[string]bool{
		"--addr 127.0.0.1:0 " + damaged:                      false,
		"--id 1 " + t.TempDir():                              false,
		"--no-such-flag " + t.TempDir():                      false,
		"--secret-file missing " + t.TempDir():               true,
		"--addr " + busy.Addr().String() + " " + t.TempDir(): true,
	} {
		require.Equal(t, exitFailed, startJobd(t, strings.Fields(line)...).exitCode(), line)
		if code := startJobd(t, strings.Fields(flag+" "+line)...).exitCode(); restart {
			require.NotContains(t, final, strconv.Itoa(code), line)
		} else {
			require.Contains(t, final, strconv.Itoa(code), line)
		}
	}

	peers := testserver.FreeAddrs(t, 2)
	var last daemon
	for i := range peers {
		last = startJobd(t, flag, "--peers", strings.Join(peers, ","), "--id", strconv.Itoa(i+1), t.TempDir())
	}
	awaitReady(t, peers[1], nil)
	require.Equal(t, exitDone, startJobd(t, "member", "remove", "--to", "jobd://"+peers[0], peers[1]).exitCode())
	require.Equal(t, exitNoRestart, last.exitCode())
	require.Contains(t, final, strconv.Itoa(exitNoRestart))
}

func TestAPILogsItsExpiredCertificate(t *testing.T) {
	t.Parallel()
	addrs, file := testserver.FreeAddrs(t, 2), filepath.Join(t.TempDir(), "pair")
	install := func(life time.Duration) (logged string) {
		pair, err := certificate.IssueBetween(nil, time.Now().Add(-time.Hour), time.Now().Add(life), "127.0.0.1")
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(file, append(pair.CertPEM, pair.KeyPEM...), 0o600))
		return "expired at " + pair.Cert.NotAfter.Format(time.RFC3339)
	}
	atStart := install(-time.Minute)
	startJobd(t, "--addr", addrs[0], t.TempDir())
	api := startJobd(t, "api", "--listen", addrs[1], "--to", "jobd://"+addrs[0], "--tls-cert", file, "--tls-key", file)
	awaitReady(t, addrs[1], &tls.Config{InsecureSkipVerify: true})
	require.Contains(t, api.Output(), atStart)
	api.awaitLog(install(2 * time.Second))
	require.Equal(t, 2, strings.Count(api.Output(), "expired at"))
}

func TestUnfinishedPEMFilesAreNamedAtStart(t *testing.T) {
	t.Parallel()
	pair, err := certificate.Issue(nil, "127.0.0.1")
	require.NoError(t, err)
	addrs, dir := testserver.FreeAddrs(t, 2), t.TempDir()
	own, ca := filepath.Join(dir, "own"), filepath.Join(dir, "ca")
	for _, file := range []string{own, ca} {
		require.NoError(t, os.WriteFile(file, slices.Concat(pair.CertPEM, pair.KeyPEM, pair.CertPEM[:99]), 0o600))
	}
	requireNamed := func(d daemon, file string) {
		require.Equal(t, 1, strings.Count(d.Output(), "file="+file), d.Output())
	}
	url := "jobds://" + addrs[0] + "?tls-ca=" + ca
	for i, args := range [][]string{{"--addr", addrs[0], "--tls-ca", ca, t.TempDir()}, {"api", "--listen", addrs[1], "--to", url}} {
		d := startJobd(t, append(args, "--tls-cert", own, "--tls-key", own)...)
		awaitReady(t, addrs[i], &tls.Config{RootCAs: pair.Roots()})
		requireNamed(d, own)
		d.awaitLog(ca)
		requireNamed(d, ca)
	}
	for _, args := range [][]string{{"member", "list"}, {"queue", "list"}} {
		d := startJobd(t, append(args, "--to", url)...)
		require.Equal(t, exitDone, d.exitCode(), d.Output())
		requireNamed(d, ca)
	}
}
